"""CPU quotas and small disks. Both need root."""

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.processes import run

CGROUPS = Path("/sys/fs/cgroup")
PERIOD_US = 100_000


@contextmanager
def cpu_quota(pid: int, cores: float, period_us: int = PERIOD_US) -> Iterator[None]:
    """Throttles a process as Kubernetes does."""
    groups = dict(line.split(":", 2)[1:] for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines())
    version_1 = next((path for controllers, path in groups.items() if "cpu" in controllers.split(",")), None)
    own = CGROUPS / f"cpu{version_1}" if version_1 else CGROUPS / groups[""].lstrip("/")
    # In version 2, a cgroup that has processes cannot limit its children.
    group = (own if version_1 or own == CGROUPS else own.parent) / f"sojourn-stress-{pid}"
    if not os.access(group.parent, os.W_OK):
        pytest.skip("cannot create cgroups")
    group.mkdir()
    try:
        quota_us = round(cores * period_us)
        if version_1:
            (group / "cpu.cfs_period_us").write_text(str(period_us))
            (group / "cpu.cfs_quota_us").write_text(str(quota_us))
        else:
            (group / "cpu.max").write_text(f"{quota_us} {period_us}")
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        # Redis may have forked.
        while members := (group / "cgroup.procs").read_text().split():
            with suppress(ProcessLookupError):
                (own / "cgroup.procs").write_text(members[0])
        group.rmdir()


def mount_volume(cleanup: ExitStack, path: Path, mebibytes: int) -> None:
    path.mkdir()
    run("mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "tmpfs", path, status=None)
    if not path.is_mount():
        pytest.skip("this user cannot mount a file system")
    cleanup.callback(run, "umount", "--lazy", path)


def resize_volume(path: Path, mebibytes: int) -> None:
    run("mount", "-o", f"remount,size={mebibytes}m", path)


def fill_volume(path: Path, usage: float) -> None:
    """Shrinks a node's volume until the node reports about this usage, which includes 32 MiB of working space."""
    run("mount", "-o", f"remount,size={round((shutil.disk_usage(path).used + (32 << 20)) / usage)}", path)
