"""Clusters that share their keys, as after a rebuild, and the commands that the tests run on them."""

import json
from contextlib import ExitStack
from itertools import cycle
from pathlib import Path
from typing import Any

from tests.support.cluster import NAMESPACE, Cluster
from tests.support.processes import Variables, run, run_combined
from tests.support.shim import Shim
from tests.support.web import call_api

DAY_S = 86_400
METRIC = "sojourn_last_backup_timestamp_seconds"


class Site(Cluster):
    key_file: Path
    clock: Shim

    def with_key(self, *words: object) -> list[object]:
        return [*self.command, *words, "--key-file", self.key_file]

    def backup(self, location: object, *flags: object, env: Variables | None = None) -> Any:
        return json.loads(run(*self.with_key("backup", location, *flags, "--json"), env=env))

    def restore(self, *words: object, env: Variables | None = None) -> Any:
        return json.loads(run(*self.with_key("restore", *words, "--json"), env=env))

    def verified(self, location: object) -> list[str]:
        """The complete and intact backups, oldest first."""
        return [backup["path"] for backup in reversed(self.restore(location, "--verify")["backups"])]

    def fails(self, *words: object, status: int = 1, env: Variables | None = None) -> str:
        return run_combined(*self.with_key(*words), status=status, env=env)

    def log_in(self, user: str, device: str = "", namespace: str = NAMESPACE, **attributes: str) -> str:
        values = {name: {"text": value} for name, value in attributes.items()}
        changes = {"setAuth": {"principal": user}, "device": device, "setAttributes": values}
        return str(self.call("eu", "Create", namespace=namespace, changes=changes)["sessionId"])

    def is_live(self, session_id: str, namespace: str = NAMESPACE) -> bool:
        response = self.request("session.v1.SessionService/Get", namespace=namespace, sessionId=session_id)
        assert "session" in response or "SESSION_REVOKED" in str(response), response
        return "session" in response

    def devices(self, user: str, namespace: str = NAMESPACE) -> list[str]:
        listed = self.request("directory.v1.DirectoryService/ListSessions", namespace=namespace, principal=user)
        return [session.get("device", "") for session in listed.get("sessions", [])]

    def request(self, method: str, **fields: object) -> Any:
        return json.loads(call_api(self.nodes[0].api_port, self.api_key, f"sojourn.{method}", fields).body)


def redis(site: Site, *commands: Any) -> Any:
    with site.nodes[0].connect() as connection:
        return connection.pipeline(commands)


class Sites(ExitStack):
    def __init__(self, binaries: Path, directory: Path) -> None:
        super().__init__()
        self.binaries = binaries
        self.directory = directory
        self.started: list[Site] = []

    def start(
        self, config: str = "", releases: tuple[Path, ...] = (), days_ahead: int | None = None, **regions: int
    ) -> Site:
        """Starts a cluster with one node of each release, or with one node of the build under test, in `eu`."""
        releases = releases or (self.binaries,)
        directory = self.directory / f"site-{len(self.started)}"
        site = self.enter_context(Site(self.binaries, directory, eu=len(releases), **regions))
        self.started.append(site)
        site.configure("membership.partition_count = 4\n" + config, with_wan=bool(regions))
        cluster_key = (self.started[0].nodes[0].directory / "cluster.key").read_bytes()
        for node, release in zip(site.nodes, cycle(releases)):
            (node.directory / "cluster.key").write_bytes(cluster_key)
            if days_ahead is not None:
                site.clock = Shim(directory / "clock")
                site.clock.set_clock_offset(days_ahead * DAY_S)
                node.launcher = site.clock.launcher
            node.start(release)
        for node in site.nodes:
            node.wait_until_ready()
        site.settle()
        site.key_file = self.directory / "backup.key"
        if not site.key_file.exists():
            site.cli("namespace", "key", "-o", str(site.key_file))
        return site
