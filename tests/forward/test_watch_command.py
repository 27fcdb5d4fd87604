"""`sojourn watch`, its output and its cursor file."""

import json
import select
from dataclasses import replace
from pathlib import Path
from subprocess import PIPE

import pytest

from tests.forward.application import PARTITIONS
from tests.support.polling import DEADLINE_S, wait_until


@pytest.fixture
def cursor(app, tmp_path):
    watch = app.spawn("watch", f"--cursor={tmp_path}/cursor", "--count=1", log=tmp_path / "log")
    wait_until("the watch has started", (tmp_path / "cursor").exists)
    app.log_in()
    assert watch.wait(DEADLINE_S) == 0
    return tmp_path / "cursor"


def resume(app, cursor, count):
    output, _ = app.spawn("watch", "--cursor", cursor, "--count", count, "--json", stdout=PIPE).communicate(
        timeout=DEADLINE_S
    )
    return [json.loads(line) for line in output.splitlines()]


@pytest.mark.parametrize("options", [[], ["--count=20"]], ids=["endless", "count"])
def test_events_that_stay_in_the_pipe_are_repeated(app, cursor, options):
    watch = app.spawn("watch", "--cursor", cursor, *options, stdout=PIPE, stderr=PIPE)
    keys = {app.log_in().key}
    assert select.select([watch.stdout], [], [], DEADLINE_S)[0]
    keys |= {app.log_in().key for _ in range(19)}
    watch.stdout.close()
    assert watch.wait(DEADLINE_S) == 1
    assert "cannot write to standard output" in watch.stderr.read()
    assert {event["key"] for event in resume(app, cursor, 20)} == keys
    key = app.log_in().key
    assert [event["key"] for event in resume(app, cursor, 1)] == [key]


def test_full_disk_keeps_the_cursor(app, cursor):
    key = app.log_in().key
    with Path("/dev/full").open("w") as full:
        assert app.spawn("watch", "--cursor", cursor, "--count=1", stdout=full, stderr=PIPE).wait(DEADLINE_S) == 1
    assert resume(app, cursor, 1)[0]["key"] == key


def test_closed_pipe_is_no_error_without_a_cursor(app):
    watch = app.spawn("watch", "--json", stdout=PIPE)
    watch.stdout.close()
    assert watch.wait(DEADLINE_S) == 0


def test_cursor_from_before_the_first_event_resumes(app, tmp_path):
    app.cli("watch", f"--cursor={tmp_path}/cursor", "--count=0")
    key = app.log_in().key
    assert resume(app, tmp_path / "cursor", 1)[0]["key"] == key


def test_cursor_advances_without_events(app, cursor):
    assert "watching" in app.spawn("watch", "--cursor", cursor, stdout=PIPE, stderr=PIPE).stderr.readline()
    before = cursor.read_bytes()
    replace(app, namespace="other").log_in()
    wait_until("the cursor has advanced", lambda: cursor.read_bytes() != before)


def test_cursor_without_positions_is_a_gap(app, cursor):
    cursor.write_bytes(b"\x01")
    assert [event["event"] for event in resume(app, cursor, 1)] == ["missed"] * (PARTITIONS + 1)


def test_states(app):
    key = app.log_in("ada", {"cart": {"text": "tea"}}).key
    command = ["watch", "--states", "--values", f"--count={2 * (PARTITIONS + 1) + 1}"]
    events = [json.loads(line) for line in app.cli(*command, "--json").splitlines()]
    (state,) = (event for event in events if event.get("key") == key)
    assert state["state"]["attributes"] == {"cart": {"text": "tea"}}
    kinds = [event["event"] for event in events if event["partition"] == state["partition"]]
    assert kinds == ["scan_started", "state", "scan_finished"]
    text = app.cli(*command)
    assert f"{key}  ada  state" in text and "cart=tea" in text and "unknown" not in text
