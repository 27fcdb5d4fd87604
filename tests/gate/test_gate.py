"""Tests how `.ci/run` selects and reports steps. A script with given outcomes replaces the steps themselves."""

import os
import re
import shutil
import subprocess

import pytest

from tests.support import ROOT

FAKE_STEP = """#!/bin/bash
[[ " $SKIP " != *" $1 "* ]] || echo "no $1 on this host" >>"$SKIP_REASONS"
[[ " $FAIL " != *" $1 "* ]]
"""
LINTS = ["toolchain", "tools", "format", "protos", "lint", "clippy", "manual"]


@pytest.fixture
def gate(tmp_path, tmp_path_factory):
    """Returns a function that runs the gate, and returns its status, the outcome of each step and its summary."""
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / ".ci/step").write_text(FAKE_STEP)
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for arguments in ("init -q -b main", "add .", "commit -q -m base"):
        subprocess.run([*git, *arguments.split()], cwd=tmp_path, check=True)
    cache = tmp_path_factory.mktemp("cache")

    def run(*arguments, fail="", skip=""):
        environment = {**os.environ, "FAIL": fail, "SKIP": skip, "XDG_CACHE_HOME": str(cache)}
        command = [tmp_path / ".ci/run", *arguments]
        result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        summary = result.stdout.rpartition("== Summary")[2]
        return result.returncode, dict(re.findall(r"(?m)^(\w+) +(passed|failed|skipped)\b", summary)), summary

    return run


def test_summary_lists_every_failed_and_skipped_step(gate):
    status, outcomes, summary = gate(fail="format tests clippy", skip="upgrade")
    assert status == 1
    assert {step for step, outcome in outcomes.items() if outcome == "failed"} == {"format", "tests", "clippy"}
    assert "Skipped steps: upgrade" in summary
    assert "no upgrade on this host" in summary


@pytest.mark.parametrize(("tier", "expected_status", "verdict"), [([], 0, "Incomplete"), (["full"], 1, "Failed")])
def test_a_skipped_step_is_never_a_pass(gate, tier, expected_status, verdict):
    status, _, summary = gate(*tier, skip="upgrade")
    assert (status, summary.splitlines()[-1].split()[0]) == (expected_status, verdict)


def test_stale_binaries_are_not_tested_after_a_failed_build(gate):
    status, outcomes, _ = gate(fail="build")
    assert (status, outcomes["redis_contract"], outcomes["clippy"]) == (1, "skipped", "passed")


def test_resume_runs_only_what_has_not_passed_on_this_commit(gate):
    gate("full", fail="drills", skip="docker")
    status, outcomes, _ = gate("status")
    assert (status, outcomes["drills"], outcomes["docker"], outcomes["tests"]) == (1, "failed", "skipped", "passed")
    assert "Failed steps: docker\n" in gate("resume", fail="tests docker")[2]
    assert gate("resume", fail="tests drills")[0] == gate("status")[0] == 0
    assert gate("tests", fail="tests")[0] == gate("status")[0] == 1


def test_results_of_a_changed_checkout_count_for_no_commit(gate, tmp_path):
    (tmp_path / "change").touch()
    assert gate("format")[0] == 0
    assert gate("resume")[0] == gate("status")[0] == 2
    (tmp_path / "change").unlink()
    assert gate("status")[:2] == (1, {})


def test_full_runs_every_suite(gate):
    status, outcomes, summary = gate("full")
    assert status == 0
    assert "Passed in" in summary
    assert summary.count(" passed ") == len(outcomes), "a step ran in both lanes"
    assert {path.parent.name for path in (ROOT / "tests").rglob("test_*.py")} <= outcomes.keys()


@pytest.mark.parametrize(
    ("changed", "selected"),
    [
        ("docs/internals/storage.md", []),
        ("client/python/src/client.py", ["binaries", "python", "slow_packages"]),
        ("node/redis/src/server.rs", ["api", "binaries", "unit", "redis_contract"]),
    ],
)
def test_quick_runs_lints_and_then_affected_steps(gate, tmp_path, changed, selected):
    (tmp_path / changed).parent.mkdir(parents=True)
    (tmp_path / changed).touch()
    assert list(gate("quick")[1]) == LINTS + selected


@pytest.mark.parametrize("arguments", [["no_such_step"], ["quick", "no-such-commit"]])
def test_wrong_arguments_run_nothing(gate, arguments):
    status, outcomes, _ = gate(*arguments)
    assert status != 0
    assert not outcomes
