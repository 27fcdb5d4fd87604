"""Searches a node's data directory for text, also where the node itself can no longer read it."""

import json
import tomllib
from pathlib import Path

from tests.support import tools
from tests.support.node import Node
from tests.support.processes import run

SEARCH_SCRIPT = Path(__file__).with_name("storage_search.py")
PACKAGES = ("blake3==1.0.11", "cryptography==50.0.2")


def find_in_storage(node: Node, marker: str | bytes) -> list[str]:
    """Returns the places that contain the marker, in plain text or encrypted, such as `segments/db@4711`.

    The node may be running. Markers need at least 8 bytes, or they would match by chance.
    """
    text = marker.encode() if isinstance(marker, str) else marker
    assert len(text) >= 8, "the marker is too short"
    # `sojourn up` keeps the configurations in one directory.
    file = node.config if node.config.exists() else node.directory.parents[1] / f"config/{node.name}.toml"
    config = tomllib.loads(file.read_text())
    paths = [config["node"]["data_dir"], config["keys"]["cluster_key_file"]]
    # In isolated mode, the script's neighbors cannot shadow other modules.
    places: list[str] = json.loads(run(tools.venv(*PACKAGES), "-I", SEARCH_SCRIPT, *paths, text.hex()))
    return places
