"""Starts servers whose CPU quotas let one machine overload them."""

from tests.faults.region import REDIS_SETTINGS
from tests.stress.limits import cpu_quota
from tests.stress.load import Load
from tests.support.cluster import Cluster
from tests.support.redis_server import running_redis

# The load generator needs the other core.
REGION_CORES = 0.9
CONNECTIONS = 3_000


def limit_cpu(cluster, servers, cores):
    for server in servers:
        cluster.enter_context(cpu_quota(server.process.pid, cores / len(servers)))


def start_region(cluster: Cluster, protocol: str, *, is_pipelined: bool = False) -> Load:
    load = Load(cluster.start(), protocol, is_pipelined=is_pipelined)
    load.log_in()
    limit_cpu(cluster, cluster.nodes, REGION_CORES)
    return load


def start_control(cluster: Cluster, *, is_pipelined: bool = False) -> Load:
    """Starts Redis with two replicas instead of the cluster's nodes."""
    master = cluster.enter_context(running_redis(*REDIS_SETTINGS))
    settings = [*REDIS_SETTINGS, f"replicaof 127.0.0.1 {master.port}"]
    replicas = [cluster.enter_context(running_redis(*settings)) for _ in range(2)]
    load = Load(cluster, control_port=master.port, is_pipelined=is_pipelined)
    load.log_in()
    # With Sojourn's quota, the generator could not overload it.
    limit_cpu(cluster, [master, *replicas], REGION_CORES / (6 if is_pipelined else 2))
    return load
