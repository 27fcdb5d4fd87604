"""Compares the last two thirds of a run. The first has the upgrade, and fills the caches."""

import itertools
import statistics
from collections import Counter
from collections.abc import Sequence

from tests.endurance.resources import MIB, Sample

GROWTH_MAX = 0.1
SLACK = {"memory_mib": 2, "closed_disk_mib": 1, "file_descriptors": 3}
# Ended Redis keys and global logouts stay for days, whatever the settings, so their records accumulate in any run.
MIB_PER_RECORD = 1024 / MIB
MAINTENANCE = ("sweeps", "purges", "collections")


def last_two_thirds(samples: Sequence[Sample], node: str) -> list[list[Sample]]:
    start = min(sample.at for sample in samples)
    third = (max(sample.at for sample in samples) - start) / 3
    own = [sample for sample in samples if sample.node == node and sample.at >= start + third]
    return [[it for it in own if (it.at >= start + 2 * third) == is_last] for is_last in (False, True)]


def medians(samples: Sequence[Sample], node: str, resource: str) -> list[float]:
    return [statistics.median(getattr(it, resource) for it in part) for part in last_two_thirds(samples, node)]


def growing_resources(samples: Sequence[Sample], node: str) -> list[str]:
    records_before, records_after = medians(samples, node, "records")
    new_records_mib = max(0, records_after - records_before) * MIB_PER_RECORD

    def grows(resource: str) -> bool:
        middle, last = medians(samples, node, resource)
        allowance = middle * GROWTH_MAX + SLACK[resource] + (new_records_mib if resource.endswith("_mib") else 0)
        return last > middle + allowance

    return list(filter(grows, SLACK))


def count_maintenance(samples: Sequence[Sample]) -> Counter[str]:
    """Counts the intervals between one node's samples in which its metrics show each kind of work."""
    counts = Counter(dict.fromkeys(MAINTENANCE, 0))
    for before, after in itertools.pairwise(samples):
        if before.pid == after.pid and not before.is_region_scaled and not after.is_region_scaled:
            counts["sweeps"] += after.expired_sessions > before.expired_sessions
            counts["purges"] += after.purged_until > before.purged_until
            counts["collections"] += after.records < before.records
    return counts
