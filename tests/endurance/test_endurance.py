"""Three regions serve real sites while faults overlap with operations. All tests judge the same run."""

import shutil
import tempfile
from collections import Counter
from pathlib import Path

import pytest

from tests.endurance import trends
from tests.endurance.checker import check_directory
from tests.endurance.faults import FAULTS
from tests.endurance.history import SITES, Action
from tests.endurance.lanes import DISRUPTIVE
from tests.endurance.operations import OPERATIONS
from tests.endurance.run import Run
from tests.endurance.settings import FULL_RUN_S, Settings
from tests.support import tools
from tests.support.processes import run as run_command

FAILED_SHARE_MAX = 0.05
RECURRENCES_MIN = 3


@pytest.fixture(scope="module")
def settings(binaries, old_binaries, pytestconfig):
    option = pytestconfig.option
    without = frozenset(filter(None, option.without.split(",")))
    assert without <= {*FAULTS, *OPERATIONS}, f"--without accepts {', '.join([*FAULTS, *OPERATIONS])}"
    return Settings(binaries, old_binaries, 60 * option.minutes, option.seed, without, option.previous_release)


@pytest.fixture(scope="module")
def run(settings, pytestconfig, request):
    # Later pytest sessions would delete one of pytest's own directories.
    directory = Path(tempfile.mkdtemp(prefix="sojourn-endurance-"))
    picture = (pytestconfig.option.screenshots or directory) / "endurance.svg"
    python = tools.venv("matplotlib==3.10.1")
    print(f"\nThe history and the logs are in {directory}")
    failures_before = request.session.testsfailed
    run = Run(settings, directory)
    run.execute()
    run_command(python, Path(__file__).with_name("plot.py"), directory, picture)
    yield run
    print(f"\nThe picture is {picture}")
    if request.session.testsfailed > failures_before:
        print(f"The history and the logs remain in {directory}")
        return
    for path in set(directory.iterdir()) - {picture}:
        shutil.rmtree(path) if path.is_dir() else path.unlink()


def require_full_run(run):
    if not run.settings.is_full_run:
        pytest.skip(f"this needs a run of at least {FULL_RUN_S // 60} minutes")


def test_no_foreign_user_undone_logout_or_lost_login(run):
    verdict = check_directory(run.directory)
    print(f"\n{len(run.system.requests.entries):6} requests\n{verdict}")
    assert len(verdict.violations) == 0


def test_every_step_succeeds_and_no_node_exits(run):
    problems = run.lanes.failures + run.system.deployment.unexpected_exits
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize("site", SITES)
def test_site_serves_its_visitors(run, site):
    """Without this, a site that only fails would satisfy the checker."""
    requests = [it for it in run.system.requests.entries if it.site == site]
    errors = Counter(it.error for it in requests if it.error)
    succeeded = Counter(str(it.action) for it in requests if not it.error)
    print(f"\nsucceeded: {dict(succeeded)}\nfailed: {dict(errors)}")
    assert errors.total() <= FAILED_SHARE_MAX * len(requests)
    assert all(succeeded[action] for action in (Action.LOGIN, Action.WRITE, Action.LOGOUT))
    audit = [it for it in run.audit if it.site == site]
    assert not any(it.error for it in audit)
    assert {bool(it.shown_user) for it in audit} == {True, False}


def test_forwarder_catches_up(run):
    print(f"\n{dict(run.forwarded)}")
    assert run.forwarded["created"] and run.forwarded["revoked"]


def test_every_fault_runs_and_every_operation_meets_one(run):
    faults = run.lanes.faults.entries
    operations = run.lanes.operations.entries
    disruptions = [fault for fault in faults if fault.name in DISRUPTIVE]
    overlapping = Counter(
        operation.name
        for operation in operations
        if any(it.started_at < operation.ended_at and operation.started_at < it.ended_at for it in disruptions)
    )
    counts = Counter(event.name for event in faults + operations)
    print(f"\nran: {dict(counts)}\noperations during a fault: {dict(overlapping)}")
    require_full_run(run)
    if run.settings.without or run.settings.stays_on_previous_release:
        pytest.skip("the options leave out a part of the schedule")
    assert set(counts) == {*FAULTS, *OPERATIONS}
    assert set(overlapping) == set(OPERATIONS)


def test_sweeps_purges_and_collection_recur(run):
    counts = {
        node.name: [trends.count_maintenance(part) for part in trends.last_two_thirds(run.samples.entries, node.name)]
        for node in run.system.deployment.permanent_nodes
    }
    print("\nIn the middle and the last third:")
    for name, (middle, last) in counts.items():
        print(name, *(f"{kind} {middle[kind]} and {last[kind]}" for kind in trends.MAINTENANCE), sep=", ")
    require_full_run(run)
    assert all(min(part.values()) >= RECURRENCES_MIN for parts in counts.values() for part in parts)


def test_memory_disk_and_file_descriptors_level_off(run):
    samples = run.samples.entries
    names = [node.name for node in run.system.deployment.permanent_nodes]
    print("\nMedians of the middle and the last third:")
    for name in names:
        pairs = {resource: trends.medians(samples, name, resource) for resource in (*trends.SLACK, "records")}
        print(
            name, *(f"{resource} {middle:.1f} and {last:.1f}" for resource, (middle, last) in pairs.items()), sep=", "
        )
    require_full_run(run)
    assert {name: growing for name in names if (growing := trends.growing_resources(samples, name))} == {}
