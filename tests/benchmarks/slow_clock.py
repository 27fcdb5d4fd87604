"""Slows down the clocks of nodes, so that one with a small CPU quota spends the usual share of it on timers."""

import struct
import time
from pathlib import Path

from tests.support.shim import preload_command

SOURCE = Path(__file__).with_suffix(".c")
# `struct slowdown`.
FIELDS = struct.Struct("3q")


class SlowClock:
    """Applies to all processes whose command starts with `launcher`."""

    def __init__(self, file: Path) -> None:
        self.file = file
        file.write_bytes(FIELDS.pack(0, 0, 1))
        self.launcher = [*preload_command(SOURCE), f"SLOW_CLOCK={file}"]

    def slow_down(self, factor: int) -> None:
        """Call this only once, or the clocks would jump."""
        # The processes have mapped the file, so it must not be truncated.
        with self.file.open("r+b") as file:
            file.write(FIELDS.pack(time.monotonic_ns(), time.time_ns(), factor))
