"""Checks the histories of Redis commands and transactions with Porcupine."""

import json
import shutil
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from functools import cache
from pathlib import Path

from tests.support import tools
from tests.support.processes import run

SOURCE = Path(__file__).with_name("checker")


@dataclass(frozen=True)
class Step:
    """A command of the model in `checker/main.go`."""

    command: str
    key: str = ""
    value: int = 0
    new_key: str = ""


@dataclass
class Operation:
    steps: list[Step]
    start_ns: int
    end_ns: int = 0
    # One per step, or None if the outcome is unknown. A nil reply is 0.
    results: list[int] | None = None
    node: str = ""


@cache
def build_checker() -> Path:
    def build(directory: Path) -> None:
        if not shutil.which("go"):
            tools.apt("golang-go")
        run("go", "build", "-buildvcs=false", "-o", directory, cwd=SOURCE)

    return tools.cached("porcupine", [file.read_text() for file in sorted(SOURCE.iterdir())], build) / "checker"


def illegal_keys(histories: Mapping[str, list[Operation]], file: Path) -> list[str]:
    """Saves the histories in the file, and returns the keys whose history no single server could have produced."""
    file.write_text(json.dumps(histories, default=asdict))
    verdicts = json.loads(run(build_checker(), stdin=file.read_text()))
    assert "Unknown" not in verdicts.values(), f"Porcupine timed out on {file}"
    return [key for key in histories if verdicts[key] != "Ok"]
