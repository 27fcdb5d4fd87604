"""The files of each server crate depend on each other in one direction only."""

import pytest

from tests.lint.rust_imports import cycles
from tests.support import ROOT

SOURCE_DIRECTORIES = [ROOT / "node/src", *sorted(ROOT.glob("node/*/src"))]


@pytest.mark.parametrize("directory", SOURCE_DIRECTORIES, ids=lambda directory: directory.parent.name)
def test_server_crate_has_no_import_cycle(directory):
    assert cycles(directory) == []


def test_a_cycle_is_found_through_a_reexport_but_not_through_a_parent_or_a_test(tmp_path):
    sources = {
        "lib.rs": "use self::read::read;\npub use write::Plan;\npub struct Engine;",
        "read.rs": "use crate::{Engine, Plan};\npub fn read() {}",
        "write.rs": "pub struct Plan;\n#[cfg(test)]\nmod tests {\n    use crate::read::read;\n}",
    }
    for name, source in sources.items():
        (tmp_path / name).write_text(source)
    assert cycles(tmp_path) == []
    (tmp_path / "write.rs").write_text("pub struct Plan;\nfn write() { super::read::read() }")
    assert cycles(tmp_path) == ["read -(Plan)-> write -(read)-> read"]
