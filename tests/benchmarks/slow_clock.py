"""Slows down the clocks of nodes, so that one with a small CPU quota spends the usual share of it on timers."""

import struct
import time
from pathlib import Path

from tests.support import tools
from tests.support.processes import run

SOURCE = Path(__file__).with_suffix(".c")
# `struct slowdown`.
FIELDS = struct.Struct("3q")


def _compile(directory: Path) -> None:
    run("cc", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", directory / "slow.so", SOURCE, "-ldl")


class SlowClock:
    """Applies to all processes whose command starts with `launcher`."""

    def __init__(self, file: Path) -> None:
        self.file = file
        file.write_bytes(FIELDS.pack(0, 0, 1))
        library = tools.cached("slow-clock", SOURCE.read_text(), _compile) / "slow.so"
        self.launcher = ["env", f"LD_PRELOAD={library}", f"SLOW_CLOCK={file}"]

    def slow_down(self, factor: int) -> None:
        """Call this only once, or the clocks would jump."""
        # The processes have mapped the file, so it must not be truncated.
        with self.file.open("r+b") as file:
            file.write(FIELDS.pack(time.monotonic_ns(), time.time_ns(), factor))
