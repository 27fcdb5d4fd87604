"""The seeded order of the faults and operations. Each lane takes one step at a time, and the lanes run concurrently."""

import itertools
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from tests.endurance.history import REGIONS
from tests.endurance.settings import Settings

# The shortest and longest duration of each fault in seconds, by lane.
FAULT_LANES = {
    "network": {"region_partition": (10, 60), "node_partition": (5, 45)},
    "hosts": {
        "kill": (0, 45),
        "freeze": (1, 20),
        "disk_stall": (3, 40),
        "region_disk_stall": (35, 45),
        "overload": (10, 25),
        "forwarder_kill": (0, 20),
    },
    "crawler": {"crawler": (20, 40)},
}
# A pause follows each step. Erasures and key rotations can finish only while no fault separates the nodes.
PAUSES_S = {"network": (30, 120), "hosts": (5, 50), "crawler": (60, 150), "operations": (5, 25)}
# Their durations are measured against `engine.disk_timeout_ms`, so a short run keeps them.
UNSCALED = ("region_disk_stall",)
# Finalizing cannot be undone, so this happens once.
UPGRADE = ("backup", "upgrade", "rollback", "upgrade", "finalize")
ROUTINES = (("scale_out", "scale_in"), ("backup", "restore"), ("key_rotation",), ("erasure",))
CLUSTER_WIDE = ("upgrade", "rollback", "finalize", "restore", "key_rotation", "erasure", "forwarder_kill")


@dataclass(frozen=True)
class Step:
    name: str
    pause_s: float
    duration_s: float
    region: str
    # Chooses a node of the region.
    pick: int

    def __str__(self) -> str:
        return self.name if self.name in CLUSTER_WIDE else f"{self.name} in {self.region}"


def has_upgrade(settings: Settings) -> bool:
    return not settings.stays_on_previous_release and "upgrade" not in settings.without


def plan_operations(settings: Settings) -> Iterator[Step]:
    choices = random.Random(f"{settings.seed} operations")
    # The previous release has no `keys rotate`.
    omitted = settings.without | ({"key_rotation"} if settings.stays_on_previous_release else set())
    routines = [routine for routine in ROUTINES if omitted.isdisjoint(routine)]
    for routine in itertools.chain([UPGRADE] * has_upgrade(settings), _shuffled_rounds(routines, choices)):
        region = choices.choice(REGIONS)
        for name in routine:
            yield Step(name, choices.uniform(*PAUSES_S["operations"]) * settings.pace, 0, region, 0)


def plan_faults(settings: Settings, lane: str) -> Iterator[Step]:
    choices = random.Random(f"{settings.seed} {lane}")
    durations = FAULT_LANES[lane]
    for name in _shuffled_rounds([name for name in durations if name not in settings.without], choices):
        pause_s = choices.uniform(*PAUSES_S[lane]) * settings.pace
        duration_s = choices.uniform(*durations[name]) * (1 if name in UNSCALED else settings.pace)
        yield Step(name, pause_s, duration_s, choices.choice(REGIONS), choices.randrange(6))


def _shuffled_rounds(items: Sequence, choices: random.Random) -> Iterator:
    while items:
        yield from choices.sample(items, len(items))
