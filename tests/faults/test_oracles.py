"""The matrix's checks reject wrong results, and accept either outcome of a write that got no reply."""

from pathlib import Path

from tests.faults.clients import Request
from tests.faults.linearizability import Operation, Step, illegal_keys
from tests.faults.oracle import Absent, Session
from tests.faults.results import longest_stall


def test_porcupine_rejects_exactly_the_impossible_histories(tmp_path: Path) -> None:
    increment = [Step("INCR", "a")]
    both = [Step("INCR", "a"), Step("INCR", "b")]
    pending = Operation(increment, 0, 1)
    locked = Operation([Step("SETNX", "a", 7)], 0, 1, [1])
    locked_again = Operation([Step("SETNX", "a", 8)], 4, 5, [1])
    renamed = Operation([Step("RENAME", "a", new_key="b")], 2, 3)

    def read(key: str, at: int, value: int) -> Operation:
        return Operation([Step("GET", key)], at, at + 1, [value])

    legal = {
        "never applied": [pending, Operation(increment, 2, 3, [1])],
        "applied late": [pending, Operation(increment, 2, 3, [1]), Operation(increment, 4, 5, [3])],
        "released": [locked, Operation([Step("RELEASE", "a", 7)], 2, 3, [1]), locked_again],
        "whole": [Operation(both, 0, 9, [1, 1]), read("a", 2, 0), read("b", 4, 1)],
        "renamed": [locked, renamed, read("b", 4, 7), read("a", 6, 0)],
    }
    illegal = {
        "lost": [Operation(increment, 0, 1, [1]), Operation(increment, 2, 3, [1])],
        "applied twice": [pending, Operation(increment, 2, 3, [3])],
        "two holders": [locked, locked_again],
        "released late": [locked, Operation([Step("RELEASE", "a", 7)], 2, 3), locked_again, read("a", 6, 0)],
        "half": [Operation(both, 0, 9, [1, 1]), read("a", 2, 1), read("b", 4, 0)],
        "copied": [locked, renamed, read("b", 4, 7), read("a", 6, 7)],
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
