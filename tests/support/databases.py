"""Runs the real PostgreSQL."""

import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support import tools
from tests.support.ports import reserve_ports
from tests.support.processes import run, running, wait_for_server

VERSIONS = Path("/usr/lib/postgresql")


@contextmanager
def running_postgres() -> Iterator[int]:
    """Yields the port. The user `site` can connect to the database `postgres` without a password."""
    if not any(VERSIONS.glob("*/bin/initdb")):
        tools.apt("postgresql")
    programs = max(VERSIONS.glob("*/bin/initdb")).parent
    port = reserve_ports()
    with tempfile.TemporaryDirectory(prefix="sojourn-postgres-") as directory:
        options: dict[str, Any] = {"cwd": directory}
        if os.geteuid() == 0:
            # PostgreSQL does not run as root.
            options["user"] = "nobody"
            shutil.chown(directory, "nobody")
        run(programs / "initdb", "data", "-U", "site", "-A", "trust", "-E", "UTF8", "--no-locale", "-N", **options)
        log = Path(directory, "log")
        flags = ["-D", "data", "-h", "127.0.0.1", "-p", port, "-k", "", "-F"]
        with running(programs / "postgres", *flags, log=log, **options) as process:
            try:
                wait_for_server(process, log, lambda: "ready to accept connections" in log.read_text())
                yield port
            finally:
                # After SIGTERM, PostgreSQL would wait for its clients.
                process.send_signal(signal.SIGINT)
