"""The matrix's checks reject wrong results, and accept either outcome of a write that got no reply."""

from pathlib import Path

from tests.faults.clients import Request
from tests.faults.linearizability import Operation, illegal_keys
from tests.faults.oracle import Absent, Session
from tests.faults.results import longest_stall


def test_porcupine_rejects_exactly_the_impossible_histories(tmp_path: Path) -> None:
    pending = Operation("INCR", 0, 1)
    locked = Operation("SETNX", 0, 1, result=1, token=7)
    locked_again = Operation("SETNX", 4, 5, result=1, token=8)
    legal = {
        "never applied": [pending, Operation("INCR", 2, 3, result=1)],
        "applied late": [pending, Operation("INCR", 2, 3, result=1), Operation("INCR", 4, 5, result=3)],
        "released": [locked, Operation("GETDEL", 2, 3, result=7), locked_again],
    }
    illegal = {
        "lost": [Operation("INCR", 0, 1, result=1), Operation("INCR", 2, 3, result=1)],
        "applied twice": [pending, Operation("INCR", 2, 3, result=3)],
        "two holders": [locked, locked_again],
    }
    assert illegal_keys(legal | illegal, tmp_path / "histories.json") == list(illegal)


def test_a_read_must_reflect_earlier_acknowledgments() -> None:
    live = Session("live", [1, 3])
    assert not live.violation(0, as_of=2)
    assert live.violation(0, as_of=4)
    assert live.violation(Absent.SESSION, as_of=0)
    ended = Session("ended", [1], is_logout_sent=True, logged_out_at=3)
    assert not ended.violation(0, as_of=2)
    assert not ended.violation(Absent.SESSION, as_of=2)
    assert ended.violation(0, as_of=4)


def test_a_stall_lasts_until_the_next_success() -> None:
    assert (
        longest_stall([Request("write", 0, 1, "LOADING"), Request("write", 2, 3, None), Request("write", 4, 5, None)])
        == 3
    )
