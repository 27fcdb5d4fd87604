"""Runs the real PostgreSQL."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Self

from tests.support import tools
from tests.support.certificates import create_server_certificate
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.processes import run, running, wait_for_server

VERSIONS = Path("/usr/lib/postgresql")
SUPERUSER = "site"
# Other users need a password over TCP, and `tls_only` and `plaintext_only` also need the matching transport.
ACCESS_RULES = f"""
local     all all                         trust
host      all {SUPERUSER}    127.0.0.1/32 trust
hostnossl all tls_only       127.0.0.1/32 reject
hostssl   all plaintext_only 127.0.0.1/32 reject
host      all all            127.0.0.1/32 scram-sha-256
"""


class Postgres(ExitStack):
    """A server on a loopback port, and on a Unix socket in `directory`. `start` runs it until the context exits."""

    process: subprocess.Popen[str]

    def __init__(self, *, has_tls: bool = False) -> None:
        super().__init__()
        if not any(VERSIONS.glob("*/bin/initdb")):
            tools.apt("postgresql")
        self.programs = max(VERSIONS.glob("*/bin/initdb")).parent
        self.port = reserve_ports()
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="sojourn-postgres-")))
        self.log = self.directory / "log"
        self.flags = ["-D", "data", "-h", "127.0.0.1", "-p", self.port, "-k", self.directory, "-F"]
        if has_tls:
            self.ca_file, pem_file = create_server_certificate(self.directory)
            pem_file.chmod(0o600)
            self.flags += ["--ssl=on", f"--ssl_cert_file={pem_file}", f"--ssl_key_file={pem_file}"]
        self.options: dict[str, Any] = {"cwd": self.directory}
        if os.geteuid() == 0:
            # PostgreSQL does not run as root.
            self.options["user"] = "nobody"
            for path in (self.directory, *self.directory.iterdir()):
                shutil.chown(path, "nobody")
        run(self.programs / "initdb", "data", "-U", SUPERUSER, "-E", "UTF8", "--no-locale", "-N", **self.options)
        (self.directory / "data/pg_hba.conf").write_text(ACCESS_RULES)

    def start(self) -> Self:
        """Also restarts the server after `kill`, with the same port and data."""
        self.log.write_text("")
        self.process = self.enter_context(
            running(self.programs / "postgres", *self.flags, log=self.log, **self.options)
        )
        # After SIGTERM, PostgreSQL would wait for its clients.
        self.callback(self.process.send_signal, signal.SIGINT)
        wait_for_server(self.process, self.log, lambda: "ready to accept connections" in self.log.read_text())
        return self

    def kill(self) -> None:
        processes = ",".join(map(str, self._signal_all(signal.SIGKILL)))
        self.process.wait()
        # A new server does not start while a process still uses the shared memory.
        states = ["ps", "-o", "state=", "-p", processes]
        wait_until("all backends have exited", lambda: set(run(*states, status=None).split()) <= {"Z"})

    @contextmanager
    def frozen(self) -> Iterator[None]:
        self._signal_all(signal.SIGSTOP)
        try:
            yield
        finally:
            self._signal_all(signal.SIGCONT)

    def _signal_all(self, number: signal.Signals) -> list[int]:
        # Each backend has its own process group. A stopped server starts no further ones.
        self.process.send_signal(signal.SIGSTOP)
        processes = [*map(int, run("pgrep", "--parent", self.process.pid).split()), self.process.pid]
        for process in processes:
            with suppress(ProcessLookupError):
                os.kill(process, number)
        return processes

    def create_database(self, name: str, options: str = "") -> "Database":
        Database(self, "postgres").execute(f"CREATE DATABASE {name} {options}")
        return Database(self, name)


class Database:
    """Uses PostgreSQL's own client programs, as the superuser."""

    def __init__(self, server: Postgres, name: str) -> None:
        self.server = server
        self.name = name
        self.socket_url = f"postgresql://{SUPERUSER}@/{name}?host={server.directory}&port={server.port}"

    def url(self, user: str = SUPERUSER) -> str:
        return f"postgresql://{user}@127.0.0.1:{self.server.port}/{self.name}"

    def execute(self, statements: str) -> str:
        options = ["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]
        return run(self.server.programs / "psql", *options, self.socket_url, stdin=statements).strip()

    def rows(self, query: str) -> list[dict[str, Any]]:
        return list(json.loads(self.execute(f"SELECT coalesce(json_agg(result), '[]') FROM ({query}) AS result")))

    def count(self, source: str) -> int:
        return int(self.execute(f"SELECT count(*) FROM {source}"))

    def dump(self) -> str:
        return run(self.server.programs / "pg_dump", self.socket_url)


@contextmanager
def running_postgres() -> Iterator[int]:
    """Yields the port. The user `site` can connect to the database `postgres` without a password."""
    with Postgres() as server:
        yield server.start().port
