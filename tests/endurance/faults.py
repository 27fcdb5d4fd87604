"""The faults. Each function injects one for the duration of its step, and then repairs it."""

import base64
import http.client
import uuid
from contextlib import ExitStack, suppress
from functools import partial

from tests.endurance.browsers import post
from tests.endurance.history import SITES, Action
from tests.endurance.schedule import Step
from tests.endurance.system import System
from tests.faults import network
from tests.faults.background import repeating
from tests.stress.limits import cpu_quota
from tests.stress.load import Load
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.shim import Disk

# A quota lets one machine overload a region without starving the other two.
OVERLOADED_NODE_CORES = 0.1
OVERLOAD_CONNECTIONS = 900
CRAWLER_PAUSE_S = 0.1


def _hold(system: System, step: Step) -> None:
    system.is_stopping.wait(step.duration_s)


def _target(system: System, step: Step) -> Node:
    nodes = system.deployment.nodes_in(step.region)
    return nodes[step.pick % len(nodes)]


def kill(system: System, step: Step) -> None:
    # A restart would hide a leak, so the last node of each region is spared.
    candidates = system.deployment.nodes_in(step.region)[:-1]
    node = candidates[step.pick % len(candidates)]
    node.kill()
    _hold(system, step)
    system.deployment.start_node(node, node.binaries)


def freeze(system: System, step: Step) -> None:
    with _target(system, step).frozen():
        _hold(system, step)


def _stall_disks(system: System, step: Step, nodes: list[Node]) -> None:
    with ExitStack() as stalls:
        for node in nodes:
            shim = system.deployment.hosts[node].shim
            shim.set_disk(Disk.STALLED)
            stalls.callback(shim.set_disk, Disk.HEALTHY)
        _hold(system, step)


def disk_stall(system: System, step: Step) -> None:
    _stall_disks(system, step, [_target(system, step)])


def region_disk_stall(system: System, step: Step) -> None:
    _stall_disks(system, step, [node for node in system.deployment.hosts if node.region == step.region])


def node_partition(system: System, step: Step) -> None:
    hosts = dict(system.deployment.hosts)
    with network.partitioned(hosts.pop(_target(system, step)), list(hosts.values()), may_be_idle=True):
        _hold(system, step)


def region_partition(system: System, step: Step) -> None:
    hosts = system.deployment.hosts.values()
    inside = [host for host in hosts if host.node.region == step.region]
    with network.split(inside, [host for host in hosts if host not in inside]):
        for visitor in system.visitors:
            visitor.partitioned_region = step.region
        _hold(system, step)
        for visitor in system.visitors:
            visitor.partitioned_region = ""


def overload(system: System, step: Step) -> None:
    nodes = system.deployment.nodes_in(step.region)
    load = Load(system.deployment, "redis", nodes=nodes)
    with ExitStack() as stack:
        stack.callback(load.process.wait)
        stack.callback(load.process.terminate)
        wait_until("the load has sessions", lambda: load.run(1, 40, mix={"login": 1}).outcomes["login ok"] > 1)
        for node in nodes:
            stack.enter_context(cpu_quota(node.process.pid, OVERLOADED_NODE_CORES))
        load.run(round(step.duration_s), workers=OVERLOAD_CONNECTIONS, mix={"read": 7, "update": 3})


def crawler(system: System, step: Step) -> None:
    """Starts a session with each request, and presents session IDs that never existed."""

    def crawl(site: str) -> None:
        unknown = uuid.uuid4()
        cookies = {"sessionid": unknown.hex[:23], "SESSION": base64.b64encode(str(unknown).encode()).decode()}
        with suppress(OSError, http.client.HTTPException):
            post(system.sites.ports[site, step.region], Action.BROWSE, cookies if unknown.int % 2 else {})

    with repeating(*(partial(crawl, site) for site in SITES), pause=CRAWLER_PAUSE_S):
        _hold(system, step)


def forwarder_kill(system: System, step: Step) -> None:
    with system.forwarding.lock:
        system.forwarding.forwarder.kill()
        _hold(system, step)
        system.forwarding.restart()


FAULTS = {
    fault.__name__: fault
    for fault in (
        kill,
        freeze,
        disk_stall,
        region_disk_stall,
        node_partition,
        region_partition,
        overload,
        crawler,
        forwarder_kill,
    )
}
# These take nodes out of service, so a region has one at a time, and none during a planned restart.
EXCLUSIVE_IN_REGION = ("kill", "freeze", "disk_stall", "region_disk_stall", "node_partition", "overload")
# The previous release is known to mishandle these, so they wait until the upgrade is complete.
AFTER_UPGRADE = ("region_disk_stall", "overload")
