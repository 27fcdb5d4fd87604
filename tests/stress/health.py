"""Checks that stress does not make nodes look dead."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.faults.background import repeating
from tests.faults.probes import Probe
from tests.support.node import Node

SYMPTOMS = ("was evicted", "no longer ready", "cannot reach a majority", "restart itself")


@contextmanager
def staying_healthy(nodes: Sequence[Node], *, may_relink: bool = False) -> Iterator[None]:
    """The logs also show what happens between two probes."""
    symptoms = SYMPTOMS if may_relink else (*SYMPTOMS, "replication link closed")
    problems: list[str] = []
    starts = [len(node.log.read_text()) for node in nodes]
    probes = [Probe(node, problems.append) for node in nodes]
    with repeating(lambda: list(map(Probe.poll, probes)), pause=0.5):
        yield
    for node, start in zip(nodes, starts, strict=True):
        lines = node.log.read_text()[start:].splitlines()
        problems += [f"{node.name}: {line}" for line in lines if any(symptom in line for symptom in symptoms)]
    assert not problems, "\n".join(problems[:20])


def peak_memory_mib(node: Node) -> int:
    (kibibytes,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())
    print(f"{node.name} has used up to {int(kibibytes) >> 10} MiB")
    return int(kibibytes) >> 10
