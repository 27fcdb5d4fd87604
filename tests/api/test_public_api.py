"""Compares the public API of the Rust libraries with the releases, and with the reviewed listing."""

import difflib

import pytest

from tests.api import listing, records, rules
from tests.api.workspace import read_workspace


@pytest.fixture(scope="module")
def workspace():
    return read_workspace()


def test_released_api_still_exists(workspace):
    problems = records.broken_promises(workspace)
    assert not problems, "\n".join(problems)


def test_new_items_can_evolve(workspace):
    problems = rules.forbidden_additions(records.read_release(records.RELEASES[-1]), workspace)
    assert not problems, "\n".join(problems)


def test_listing_is_current(workspace):
    reviewed = listing.render(records.read_reviewed()).splitlines()
    current = listing.render(workspace).splitlines()
    difference = list(difflib.unified_diff(reviewed, current, "tests/api/current", "source code", lineterm=""))
    assert not difference, "\n".join(["Run `python -m tests.api.update`, and review:", *difference])
