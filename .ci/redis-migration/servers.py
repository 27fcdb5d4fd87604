"""Redis servers and a two-region Sojourn cluster on loopback."""

import contextlib
import ssl
import subprocess

from checks import wait_until
from ports import free_ports
from resp import Client

PASSWORD = "correct-horse-battery-staple-0123456789"
NODES = ("eu-1", "eu-2", "us-1")
CONFIG = """
[node]
cluster_id = "migration"
name = "{name}"
region = "{region}"
listen = "{address}"
data_dir = "{directory}/data"
founder = "eu-1"
seeds = {seeds}

[tls]
cert_file = "{directory}/tls/node.pem"
key_file = "{directory}/tls/node.key"
ca_file = "{directory}/tls/ca.pem"

[keys]
cluster_key_file = "{directory}/cluster.key"

[redis]
listen = "127.0.0.1:{redis_port}"
tls = true
password_file = "{password_file}"

[[redis.prefix]]
starts_with = "app:"
listed = true
json = true
"""


def responds(client, *command):
    with contextlib.suppress(OSError):
        return client(*command) is not None
    client.streams.clear()
    return False


class Servers:
    def __init__(self, binaries, directory):
        self.binaries = binaries
        self.directory = directory
        self.ports = free_ports()
        self.processes = []
        self.sojourn_ports = [next(self.ports) for _ in NODES]
        self.password_file = directory / "password"
        self.server_tls = directory / "migration/nodes/eu-1/tls"
        self.client_tls = directory / "migration/clients/operator"

    def spawn(self, arguments, log_name):
        with (self.directory / log_name).open("a") as log:
            process = subprocess.Popen([str(a) for a in arguments], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.processes.append(process)
        return process

    def start_sojourn(self):
        self.password_file.write_text(PASSWORD)
        self.password_file.chmod(0o600)
        seeds = [f"127.0.0.1:{next(self.ports)}" for _ in NODES]
        members = [f"{name[:2]}/{name}={address}" for name, address in zip(NODES, seeds, strict=True)]
        prepare = [self.binaries / "sojourn", "prepare", self.directory / "migration", *members]
        subprocess.run(prepare, check=True, capture_output=True)
        for name, address, redis_port in zip(NODES, seeds, self.sojourn_ports, strict=True):
            directory = self.directory / "migration/nodes" / name
            config = CONFIG.format(
                name=name,
                region=name[:2],
                address=address,
                directory=directory,
                seeds=seeds,
                redis_port=redis_port,
                password_file=self.password_file,
            )
            (directory / "sojournd.toml").write_text(config)
            self.spawn([self.binaries / "sojournd", "--config", directory / "sojournd.toml"], f"{name}.log")
        for index, name in enumerate(NODES):
            wait_until(lambda index=index: responds(self.sojourn(index), "SET", "ready", 1), f"{name} is ready")

    def tls_context(self):
        context = ssl.create_default_context(cafile=self.client_tls / "ca.pem")
        context.load_cert_chain(self.client_tls / "client.pem", self.client_tls / "client.key")
        return context

    def sojourn(self, index=1):
        """Returns a client of a node. By default, it is not the node that the migration uses."""
        return Client(self.sojourn_ports[index], self.tls_context(), [PASSWORD])

    def start_redis(self, *settings, tls=False, sentinel=False):
        """Starts a server, and returns a client with the server's `process`."""
        port = next(self.ports)
        directory = self.directory / f"redis-{port}"
        directory.mkdir()
        lines = ["bind 127.0.0.1", f'dir "{directory}"', *settings]
        if tls:
            lines += ["port 0", f"tls-port {port}", f'tls-ca-cert-file "{self.server_tls}/ca.pem"']
            lines += [f'tls-cert-file "{self.server_tls}/node.pem"', f'tls-key-file "{self.server_tls}/node.key"']
        else:
            lines.append(f"port {port}")
        if not sentinel:
            lines += ['save ""', "repl-diskless-sync-delay 0"]
        (directory / "redis.conf").write_text("\n".join(lines) + "\n")
        client = Client(port, self.tls_context() if tls else None)
        arguments = ["redis-server", directory / "redis.conf", *(["--sentinel"] if sentinel else [])]
        client.process = self.spawn(arguments, "redis.log")
        wait_until(lambda: responds(client, "PING"), "Redis is ready")
        return client

    def start_redis_cluster(self):
        """Starts three masters. The last one has no slots."""
        buses = [next(self.ports) for _ in range(3)]
        masters = [self.start_redis("cluster-enabled yes", f"cluster-port {bus}") for bus in buses]
        masters[0]("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        masters[1]("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        for master, bus in zip(masters[1:], buses[1:], strict=True):
            masters[0]("CLUSTER", "MEET", "127.0.0.1", master.port, bus)

        def is_formed(master):
            nodes = master("CLUSTER", "NODES")
            return "cluster_state:ok" in master("CLUSTER", "INFO") and nodes.count("master") == len(masters)

        wait_until(lambda: all(map(is_formed, masters)), "the Redis Cluster has formed")
        return masters

    def close(self):
        for process in self.processes:
            process.kill()
            process.wait()
