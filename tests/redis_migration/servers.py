"""Redis servers and a two-region Sojourn cluster on loopback."""

from tests.redis_migration.store import Store
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.redis_server import running_redis

PASSWORD = "correct-horse-battery-staple-0123456789"
CONFIG = """
redis.tls = true
redis.password_file = "{directory}/password"
[[redis.prefix]]
starts_with = "app:"
listed = true
json = true
"""


class Servers:
    """The shared cluster, and the processes of one test."""

    def __init__(self, cluster, stack):
        self.cluster = cluster
        self.stack = stack
        self.password_file = cluster.directory / "password"
        self.tls = cluster.tls_context()
        self.tls.load_cert_chain(cluster.certificates / "client.pem", cluster.certificates / "client.key")

    def sojourn(self):
        """Returns a client of a node that the migration does not use."""
        return Store(self.cluster.nodes[1].redis_port, self.tls, [PASSWORD])

    def start_redis(self, *settings, tls=False, sentinel=False):
        """Starts a server, and returns a client with the server's `process`."""
        context = self.tls if tls else None
        if tls:
            files = self.cluster.nodes[0].directory / "tls"
            settings += (
                f'tls-ca-cert-file "{files}/ca.pem"',
                f'tls-cert-file "{files}/node.pem"',
                f'tls-key-file "{files}/node.key"',
            )
        server = self.stack.enter_context(running_redis(*settings, tls=context, sentinel=sentinel))
        client = Store(server.port, context)
        client.process = server.process
        return client

    def start_redis_cluster(self):
        """Starts three masters. The last one has no slots."""
        buses = [reserve_ports() for _ in range(3)]
        masters = [self.start_redis("cluster-enabled yes", f"cluster-port {bus}") for bus in buses]
        masters[0]("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        masters[1]("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        for master, bus in zip(masters[1:], buses[1:], strict=True):
            masters[0]("CLUSTER", "MEET", "127.0.0.1", master.port, bus)

        def is_formed(master):
            nodes = master("CLUSTER", "NODES")
            return "cluster_state:ok" in master("CLUSTER", "INFO") and nodes.count("master") == len(masters)

        wait_until("the Redis Cluster has formed", lambda: all(map(is_formed, masters)))
        return masters
