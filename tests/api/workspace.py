"""Runs Cargo to find the workspace's libraries and their current API."""

import json
import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

from .extract import Extractor
from .listing import Api

ROOT = Path(__file__).resolve().parents[2]
RUSTDOC_FLAGS = (
    "--cfg tokio_unstable -Z unstable-options --output-format json --document-hidden-items --cap-lints allow"
)


def cargo(*arguments: str) -> bytes:
    environment = os.environ | {"RUSTDOC": str(ROOT / ".ci/unstable-rustdoc"), "RUSTDOCFLAGS": RUSTDOC_FLAGS}
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=ROOT, env=environment)


def write_json(directory: Path) -> None:
    with ExitStack() as cleanup:
        # Cargo skips an unchanged crate only if its index.html exists, so the previous JSON stands in for that page.
        for previous in directory.glob("*.json"):
            page = directory / previous.stem / "index.html"
            if not page.exists():
                page.parent.mkdir(exist_ok=True)
                page.hardlink_to(previous)
                cleanup.callback(page.unlink, missing_ok=True)
        # An example enables the features of dev-dependencies, so this shares all dependencies with `cargo lint`.
        cargo("doc", "--workspace", "--lib", "--example=shop", "--no-deps", "--features=sojourn_sim/planted-bugs")


def read_workspace() -> Api:
    metadata = json.loads(cargo("metadata", "--no-deps", "--format-version=1"))
    directory = Path(metadata["target_directory"], "doc")
    write_json(directory)
    documents = {}
    for package in metadata["packages"]:
        if not any("lib" in target["kind"] for target in package["targets"]):
            continue
        crate = package["name"].removeprefix("sojourn_")
        documents[crate] = json.loads((directory / f"{package['name']}.json").read_bytes())
    return Extractor(documents).api()
