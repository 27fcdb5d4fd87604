"""Every way in which a session comes from outside. Each arrival delivers the copies from before any ending."""

import itertools
import uuid
from abc import ABC, abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from tests.admission.sites import Browser, Instance
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.resp import Client


@dataclass
class Servers:
    site_port: int
    redis_port: int
    running: Cluster
    # Has the keys of `running`, but only the sessions that were restored.
    rebuilt: Cluster
    directory: Path
    unused_databases: Iterator[int] = field(default_factory=lambda: itertools.count(1))


def database_of(namespace: str) -> str:
    return namespace.partition(".")[2] or "0"


class Way(ABC):
    uses_redis_port = False

    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        self.cluster = servers.running
        self.name = uuid.uuid4().hex[:8]
        self.shared_namespace = "redis" if self.uses_redis_port else NAMESPACE
        self.namespaces = [self.shared_namespace]

    def add_namespace(self) -> str:
        name = f"redis.{next(self.servers.unused_databases)}" if self.uses_redis_port else uuid.uuid4().hex
        self.namespaces.append(name)
        return name

    def direct_site(self, cluster: Cluster, namespace: str) -> Instance:
        port = self.servers.site_port
        if self.uses_redis_port:
            return Instance(port, redis=f"redis://127.0.0.1:{cluster.nodes[0].redis_port}/{database_of(namespace)}")
        return Instance(port, url=cluster.url("eu"), api_key=cluster.api_key, namespace=namespace)

    @abstractmethod
    def origin(self, namespace: str) -> Instance:
        """The site at which the sessions begin."""

    def site(self, cluster: Cluster, namespace: str) -> Instance:
        """The site that serves logouts and later logins."""
        return self.direct_site(cluster, namespace)

    def destination(self, namespace: str) -> Instance:
        """The site that serves the sessions after their arrival."""
        return self.site(self.cluster, namespace)

    def copy(self) -> None:
        """Remembers the sessions as they are now, unless the origin keeps them anyway."""

    def store(self, namespace: str, browser: Browser) -> None:
        """Gives a session a record in the running cluster, unless it began there."""

    @abstractmethod
    def arrive(self) -> None: ...


class LoadBeforeSwitch(Way):
    def __init__(self, servers: Servers) -> None:
        super().__init__(servers)
        self.started = datetime.now(UTC)

    def origin(self, namespace: str) -> Instance:
        redis = f"redis://127.0.0.1:{self.servers.redis_port}"
        return Instance(self.servers.site_port, redis, prefix=f"{self.name}:{namespace}:")

    def switching_site(self, namespace: str, switch_at: datetime) -> Instance:
        old = self.origin(namespace)
        new = self.direct_site(self.cluster, namespace)
        return replace(new, redis=old.redis, prefix=old.prefix, switch_at=switch_at.isoformat())

    def site(self, cluster: Cluster, namespace: str) -> Instance:
        return self.switching_site(namespace, self.started + timedelta(hours=1))

    def copy(self) -> None:
        with Client(self.servers.redis_port) as redis:
            self.stale_saves = [("SET", key, redis("GET", key)) for key in redis("KEYS", f"{self.name}:*")]

    def store(self, namespace: str, browser: Browser) -> None:
        """An instance whose clock has reached the switch time adopts it."""
        assert browser.is_logged_in(self.switching_site(namespace, self.started))

    def arrive(self) -> None:
        with Client(self.servers.redis_port) as redis:
            redis.pipeline(self.stale_saves)


class Adoption(LoadBeforeSwitch):
    def arrive(self) -> None:
        super().arrive()
        self.switch_at = datetime.now(UTC)

    def destination(self, namespace: str) -> Instance:
        return self.switching_site(namespace, self.switch_at)


class Rollback(LoadBeforeSwitch):
    """The old code never asks Sojourn, so an ending that follows a rollback takes effect at the next sweep."""

    def arrive(self) -> None:
        super().arrive()
        for namespace in self.namespaces:
            self.site(self.cluster, namespace).get("/sweep")

    def destination(self, namespace: str) -> Instance:
        return self.origin(namespace)


class Import(Way):
    uses_redis_port = True

    def origin(self, namespace: str) -> Instance:
        return Instance(self.servers.site_port, f"redis://127.0.0.1:{self.servers.redis_port}/{database_of(namespace)}")

    def store(self, namespace: str, browser: Browser) -> None:
        self.import_keys(namespace, f"sess:{browser.session_id}")

    def arrive(self) -> None:
        for namespace in self.namespaces:
            self.import_keys(namespace, "sess:")

    def import_keys(self, namespace: str, prefix: str) -> None:
        # With a new state file, only the cluster knows what has ended.
        state = self.servers.directory / f"{uuid.uuid4().hex}.state"
        stores = [f"--from={self.origin(namespace).redis}", f"--to={self.destination(namespace).redis}"]
        self.cluster.cli("import", "redis", f"--prefix={prefix}", f"--state={state}", *stores)


class Restore(Way):
    def origin(self, namespace: str) -> Instance:
        return self.direct_site(self.servers.running, namespace)

    def arguments(self) -> list[str]:
        return [str(self.servers.directory / self.name), f"--key-file={self.servers.directory / 'backup.key'}"]

    def copy(self) -> None:
        self.servers.running.cli("backup", *self.arguments())

    def arrive(self) -> None:
        self.cluster.cli("restore", *self.arguments())


class RestoreElsewhere(Restore):
    """Before the first arrival, an ending that needs a record happens in the old cluster, and is in a newer backup."""

    def __init__(self, servers: Servers) -> None:
        super().__init__(servers)
        self.cluster = servers.rebuilt

    def arrive(self) -> None:
        self.copy()
        super().arrive()


class RestoreRedisKeysElsewhere(RestoreElsewhere):
    uses_redis_port = True


WAYS: dict[str, type[Way]] = {
    "restore_new_cluster": RestoreElsewhere,
    "restore_new_cluster_redis_port": RestoreRedisKeysElsewhere,
    "restore_running_cluster": Restore,
    "import_redis": Import,
    "load_before_switch": LoadBeforeSwitch,
    "adoption": Adoption,
    "rollback": Rollback,
}
