"""Checks the compatibility rules on a small listing, without Cargo."""

import hashlib
import tomllib

import pytest

from tests.api import records, rules
from tests.api.extract import Extractor, UnknownFormatError
from tests.api.listing import parse

RELEASED = """\
node::Id exhaustive tuple struct
node::Kind exhaustive enum
    ::Read unit variant
node::Options exhaustive struct
    .kind node::Kind
    ::new fn() -> Self
    impl Clone | Send
node::Store dyn trait
    ::get required fn(&self)
"""


@pytest.mark.parametrize(
    ("old", "new", "broken"),
    [
        ("    ::new fn() -> Self\n", "", ["node::Options::new"]),
        ("fn() ->", "fn(u8) ->", ["node::Options::new"]),
        ("    .kind node::Kind\n", "", ["node::Options.kind"]),
        ("    .kind", "    .size u8\n    .kind", ["node::Options.size"]),
        ("exhaustive struct", "struct", ["node::Options"]),
        (" | Send", "", ["node::Options impl Send"]),
        ("    ::Read", "    ::Write unit variant\n    ::Read", ["node::Kind::Write"]),
        ("    ::get", "    ::put required fn()\n    ::get", ["node::Store::put"]),
        ("node::Id", "node::Id alias model::Key\nmodel::Key", ["node::Id"]),
        ("node::Id", "node::Id use model::Key\nmodel::Key", []),
        ("node::Kind exhaustive", "node::Kind alias model::Mode #deprecated\nmodel::Mode exhaustive", []),
        ("    ::get", "    ::put fn()\n    ::get", []),
    ],
)
def test_breaks(old, new, broken):
    assert old in RELEASED
    assert list(rules.breaks(parse(RELEASED), parse(RELEASED.replace(old, new)))) == broken


@pytest.mark.parametrize(
    ("line", "is_forbidden"),
    [
        ("node::run() fn()", True),
        ("node::run() fn() #hidden", True),
        ("node::run() fn() #unstable", True),
        ("node::run() fn() #deprecated", True),
        ("node::internal::run() fn() #unstable", False),
        ("sim::Plan non_exhaustive struct", True),
        ("toolkit::run() fn()", True),
        ("    ::put fn() #unstable", False),
        ("    ::put fn()", True),
        ("client::Page exhaustive struct", True),
        ("client::Page non_exhaustive struct", False),
    ],
)
def test_additions(line, is_forbidden):
    assert bool(rules.forbidden_additions(parse(RELEASED), parse(RELEASED + line))) == is_forbidden


def test_exception_for_growth_does_not_cover_a_removal():
    api = records.read_reviewed()
    del api["config::Config"].members[".node"]
    assert "node::config::Config.node was removed (breaks 17293d7)" in records.broken_promises(api)


def test_no_exception_is_added():
    digest = hashlib.sha256(repr(tomllib.loads((records.HERE / "exceptions.toml").read_text())).encode())
    assert digest.hexdigest().startswith("c01c6296974d"), "write an adapter in compat.rs instead"


def test_unknown_rustdoc_format_is_reported():
    with pytest.raises(UnknownFormatError, match="format 1,"):
        Extractor({"node": {"format_version": 1}})
