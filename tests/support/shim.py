"""Clock and disk faults for single processes."""

import struct
from enum import IntEnum
from pathlib import Path

from tests.support import tools
from tests.support.processes import run

SOURCE = Path(__file__).with_suffix(".c")
# One field of `struct faults`.
FIELD = struct.Struct("q")


class Disk(IntEnum):
    HEALTHY = 0
    FULL = 1
    STALLED = 2
    KILLING = 3
    FAILING_SYNCS = 4
    FAILING_READS = 5
    # Reads stall too.
    FROZEN = 6


def preload_command(source: Path) -> list[str]:
    """Compiles a C library. Returns an `env` command that preloads it, to which further variables can be appended."""

    def build(directory: Path) -> None:
        run("cc", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", directory / "shim.so", source, "-ldl")

    return ["env", f"LD_PRELOAD={tools.cached('shim', source.read_text(), build) / 'shim.so'}"]


class Shim:
    """Changes apply immediately to all processes whose command starts with `launcher`."""

    def __init__(self, file: Path) -> None:
        self.file = file
        file.write_bytes(bytes(6 * FIELD.size))
        self.launcher = [*preload_command(SOURCE), f"SHIM_FAULTS={file}"]

    def set_clock_offset(self, seconds: float) -> None:
        self._set_field(0, round(seconds * 1e9))

    def set_disk(self, state: Disk) -> None:
        self._set_field(2, 0)
        self._set_field(1, state)

    def set_disk_at_step(self, state: Disk, step: int) -> None:
        """Counts from 1. Each write, sync, truncation, rename and deletion is a step."""
        self._set_field(3, state)
        self._set_field(2, step)

    def set_bad_sector(self, file: Path, offset: int) -> None:
        self._set_field(5, offset)
        self._set_field(4, file.stat().st_ino)

    def disk(self) -> Disk:
        return Disk(FIELD.unpack_from(self.file.read_bytes(), FIELD.size)[0])

    def _set_field(self, index: int, value: int) -> None:
        # The processes have mapped the file, so it must not be truncated.
        with self.file.open("r+b") as file:
            file.seek(index * FIELD.size)
            file.write(FIELD.pack(value))
