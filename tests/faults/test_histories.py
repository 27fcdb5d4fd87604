"""Porcupine checks that a region is one Redis server while random faults overlap."""

import os
import secrets
import time
from collections import Counter, defaultdict
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from pathlib import Path
from random import Random
from threading import Semaphore

from tests.faults import network
from tests.faults.background import repeating
from tests.faults.clients import REJECTIONS
from tests.faults.linearizability import Operation, illegal_keys
from tests.faults.region import Host, Region
from tests.faults.transaction_workload import REQUESTS_BY_KIND, Request, read_all
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.resp import Client, Error

OPERATIONS = 100_000
# Porcupine's time grows exponentially with the unknown outcomes in one history, so the load moves on to new groups.
OPERATIONS_PER_GROUP = 150
# From then on, a group is only read.
UNKNOWN_OUTCOMES_PER_GROUP = 3
# Further requests only read, because one fault can leave the outcomes of all concurrent writes unknown.
CONCURRENT_WRITES_PER_GROUP = 6
PROGRESS_STEP = 10_000


class Recorder:
    def __init__(self) -> None:
        self.histories: defaultdict[str, list[Operation]] = defaultdict(list)
        self.answered = 0
        self.unknown: Counter[str] = Counter()
        self.write_slots = defaultdict[str, Semaphore](partial(Semaphore, CONCURRENT_WRITES_PER_GROUP))

    def send(self, node: Node, client: Client, group: str, request: Request) -> bool:
        """Returns whether the outcome is known."""
        operation = Operation(request.steps, time.monotonic_ns(), node=node.name)
        reply = None
        with suppress(OSError):
            reply = client.pipeline(request.commands)[-1]
            operation.results = request.results(reply)
        operation.end_ns = time.monotonic_ns()
        is_rejected = isinstance(reply, Error) and reply.text.startswith(REJECTIONS)
        may_write = any(step.command != "GET" for step in request.steps)
        if operation.results is not None or may_write and not is_rejected:
            self.histories[group].append(operation)
            self.unknown[group] += operation.results is None
        self.answered += operation.results is not None
        return operation.results is not None

    def run_connection(self, node: Node, rng: Random) -> None:
        with suppress(OSError), node.connect() as client:
            for _ in range(500):
                kind, choose_request = rng.choice(list(REQUESTS_BY_KIND.items()))
                # Most requests contend for the newest groups. The others find what a returning node has changed.
                age = int(rng.expovariate(1 if rng.random() < 0.7 else 0.1))
                group = f"{kind}:{self.answered // OPERATIONS_PER_GROUP // len(REQUESTS_BY_KIND) - age}"
                slots = self.write_slots[group]
                may_write = self.unknown[group] < UNKNOWN_OUTCOMES_PER_GROUP and slots.acquire(blocking=False)
                is_known = self.send(node, client, group, choose_request(rng, group) if may_write else read_all(group))
                if may_write:
                    slots.release()
                if not is_known:
                    return


class Nemesis:
    """Injects one random fault after another. Several of them overlap."""

    def __init__(self, region: Region, rng: Random, counts: Counter[str]) -> None:
        self.region = region
        self.rng = rng
        self.counts = counts

    def hold(self, name: str, fault: AbstractContextManager[None]) -> None:
        self.counts[name] += 1
        with fault:
            time.sleep(self.rng.choice([0.1, 0.4, 1, 2.5]))

    def pause(self) -> None:
        time.sleep(self.rng.uniform(0.5, 6))

    def disrupt_network(self) -> None:
        host, *others = self.rng.sample(self.region.hosts, len(self.region.hosts))
        name, peers = self.rng.choice([("isolated", others), ("isolated", others), ("link", others[:1])])
        self.hold(name, network.partitioned(host, peers, may_be_idle=True))
        self.pause()

    def disrupt_process(self, hosts: list[Host]) -> None:
        node = self.rng.choice(hosts).node
        if self.rng.random() < 0.5:
            self.hold("freeze", node.frozen())
        else:
            node.kill()
            self.hold("kill", nullcontext())
            node.start(self.region.cluster.binaries)
        self.pause()


def test_histories_are_linearizable(region: Region, tmp_path: Path) -> None:
    seed = int(os.environ.get("FAULT_SEED", secrets.randbits(32)))
    print(f"FAULT_SEED={seed}")
    seeds = Random(seed)
    recorder = Recorder()
    faults: Counter[str] = Counter()

    def new_nemesis() -> Nemesis:
        return Nemesis(region, Random(seeds.random()), faults)

    # With the network's fault, a majority can be missing.
    tolerated = len(region.hosts) // 2
    disruptions = [partial(new_nemesis().disrupt_process, region.hosts[it::tolerated]) for it in range(tolerated)]
    clients = [partial(recorder.run_connection, node, Random(seeds.random())) for node in region.nodes * 3]
    with repeating(*clients, pause=0.1), repeating(new_nemesis().disrupt_network, *disruptions):
        for goal in range(PROGRESS_STEP, OPERATIONS + 1, PROGRESS_STEP):
            wait_until(f"{goal} replies", partial(lambda it: recorder.answered >= it, goal), timeout=300)
            print(f"{recorder.answered} replies, faults: {dict(faults)}", flush=True)
    region.cluster.settle()
    for node in region.nodes:
        with node.connect() as client:
            assert all(recorder.send(node, client, group, read_all(group)) for group in list(recorder.histories))
    unknown = recorder.unknown.total()
    illegal = illegal_keys(recorder.histories, tmp_path / "histories.json")
    print(f"{recorder.answered} replies and {unknown} unknown outcomes in {len(recorder.histories)} histories")
    assert not illegal, f"see {tmp_path / 'histories.json'}"
    assert unknown > 0, "no fault interrupted a request"
