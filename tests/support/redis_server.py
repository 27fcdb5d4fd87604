"""Runs the real Redis."""

import ssl
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.support.ports import reserve_ports
from tests.support.processes import running, wait_for_server
from tests.support.resp import responds_to_ping


class RedisServer(NamedTuple):
    port: int
    process: subprocess.Popen[str]


@contextmanager
def running_redis(
    *settings: str, tls: ssl.SSLContext | None = None, sentinel: bool = False, launcher: Sequence[object] = ()
) -> Iterator[RedisServer]:
    """`settings` are lines of redis.conf. If they name certificates, `tls` is the context of a client."""
    port = reserve_ports()
    with tempfile.TemporaryDirectory(prefix="sojourn-redis-") as directory:
        lines = ["bind 127.0.0.1", f'dir "{directory}"', *settings]
        lines += ["port 0", f"tls-port {port}"] if tls else [f"port {port}"]
        if not sentinel:
            lines += ['save ""', "repl-diskless-sync-delay 0"]
        config = Path(directory, "redis.conf")
        config.write_text("\n".join(lines) + "\n")
        log = Path(directory, "log")
        with running(*launcher, "redis-server", config, *(["--sentinel"] if sentinel else []), log=log) as process:
            try:
                wait_for_server(process, log, lambda: responds_to_ping(port, tls))
                yield RedisServer(port, process)
            finally:
                # After SIGTERM, Redis would wait for its replicas.
                process.kill()
