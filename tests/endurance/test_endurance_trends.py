"""A leak or a stopped background task fails the run, and the ordinary spikes do not."""

from dataclasses import replace

import pytest

from tests.endurance.resources import Sample
from tests.endurance.trends import SLACK, count_maintenance, growing_resources

STEADY = Sample(0, "eu-1", 1, False, 50, 50, 50, records=100, expired_sessions=0, purged_until=0)


@pytest.mark.parametrize("resource", SLACK)
@pytest.mark.parametrize(
    ("curve", "is_leak"),
    [
        (lambda minute: 50 + minute / 2, True),
        (lambda minute: min(10 + 2 * minute, 70), False),
        (lambda minute: 500 if minute > 80 else 50 + minute % 5, False),
    ],
    ids=["linear", "saturating", "spike"],
)
def test_only_lasting_growth_is_a_leak(resource, curve, is_leak):
    field = resource.removeprefix("closed_")
    samples = [replace(STEADY, at=60 * minute, **{field: curve(minute)}) for minute in range(91)]
    assert growing_resources(samples, "eu-1") == [resource] * is_leak


@pytest.mark.parametrize(
    ("log_mib", "is_leak"), [(lambda minute: minute / 12, False), (lambda minute: minute / 3, True)]
)
def test_log_file_may_grow_only_until_its_rotation(log_mib, is_leak):
    samples = [replace(STEADY, at=60 * it, disk_mib=1 + log_mib(it), open_log_mib=log_mib(it)) for it in range(91)]
    assert growing_resources(samples, "eu-1") == ["closed_disk_mib"] * is_leak


@pytest.mark.parametrize(("kib_per_record", "is_leak"), [(1, False), (2, True)])
def test_retained_records_explain_only_their_own_size(kib_per_record, is_leak):
    samples = [
        replace(STEADY, at=60 * minute, records=1024 * minute, memory_mib=50 + kib_per_record * minute)
        for minute in range(91)
    ]
    assert growing_resources(samples, "eu-1") == ["memory_mib"] * is_leak


@pytest.mark.parametrize(("change", "count"), [({}, 1), ({"pid": 2}, 0), ({"is_region_scaled": True}, 0)])
def test_restarts_and_rebalancing_do_not_count_as_maintenance(change, count):
    after = replace(STEADY, records=90, expired_sessions=5, purged_until=5, **change)
    assert dict(count_maintenance([STEADY, STEADY, after])) == dict.fromkeys(["sweeps", "purges", "collections"], count)
