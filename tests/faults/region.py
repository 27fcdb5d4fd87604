"""The hosts of one region. Each runs a Sojourn node and, as the control, Redis and Sentinel, so a fault hits both."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.redis_server import RedisServer, running_redis
from tests.support.resp import Client
from tests.support.shim import Shim

FIRST_GROUP = 61_001
MASTER_NAME = "mymaster"
# Sentinel's default is 30 seconds.
DOWN_AFTER_S = 1
# Redis persists writes as Sojourn does, and a master without replicas stops accepting them.
REDIS_SETTINGS = ("appendonly yes", "min-replicas-to-write 1", "min-replicas-max-lag 2")


class Host:
    sentinel_port: int

    def __init__(self, node: Node, group: int, shim: Shim) -> None:
        self.node = node
        self.group = group
        self.shim = shim
        self.control_servers: list[RedisServer] = []
        node.launcher = ["setpriv", f"--regid={group}", "--clear-groups", *shim.launcher]

    @property
    def peer_ports(self) -> list[int]:
        return [self.node.grpc_port, *(server.port for server in self.control_servers)]

    def start_redis(self, *settings: str, sentinel: bool = False) -> int:
        server = running_redis(*settings, sentinel=sentinel, launcher=self.node.launcher)
        self.control_servers.append(self.node.cleanup.enter_context(server))
        return self.control_servers[-1].port

    def send_signal(self, number: signal.Signals) -> None:
        for process in (self.node.process, *(server.process for server in self.control_servers)):
            process.send_signal(number)


class Region:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.nodes = [node for node in cluster.nodes if node.region == "eu"]
        self.hosts = [
            Host(node, group, Shim(cluster.directory / f"{node.name}.faults"))
            for group, node in enumerate(self.nodes, FIRST_GROUP)
        ]
        # The target of the faults is the worst choice for both systems: the bootstrap node, and the Redis master.
        self.target, *self.others = self.hosts

    def start(self, config: str, *, with_control: bool) -> None:
        if with_control:
            self._start_control()
        self.cluster.start(config)
        if with_control:
            wait_until("the sentinels know all servers", lambda: all(map(self._knows_all_servers, self.hosts)))

    @contextmanager
    def other_regions_down(self) -> Iterator[None]:
        remote = [node for node in self.cluster.nodes if node not in self.nodes]
        for node in remote:
            node.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for node in remote:
                node.process.send_signal(signal.SIGCONT)

    def _start_control(self) -> None:
        master = self.target.start_redis(*REDIS_SETTINGS)
        for host in self.others:
            host.start_redis(*REDIS_SETTINGS, f"replicaof 127.0.0.1 {master}")
        with Client(master) as client:
            wait_until("Redis replicates", lambda: client.text("INFO").count("state=online") == len(self.others))
        for host in self.hosts:
            host.sentinel_port = host.start_redis(
                f"sentinel monitor {MASTER_NAME} 127.0.0.1 {master} {len(self.hosts) // 2 + 1}",
                f"sentinel down-after-milliseconds {MASTER_NAME} {DOWN_AFTER_S * 1000}",
                f"sentinel failover-timeout {MASTER_NAME} {DOWN_AFTER_S * 3000}",
                sentinel=True,
            )

    def _knows_all_servers(self, host: Host) -> bool:
        with Client(host.sentinel_port) as client:
            return f"slaves={len(self.others)},sentinels={len(self.hosts)}" in client.text("INFO", "sentinel")
