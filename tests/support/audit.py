"""A node's audit log."""

import json
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.web import call_api

FILE_BYTES_MAX = 1 << 20


class AuditLog:
    def __init__(self, node: Node, on_failure: str = "refuse") -> None:
        """Enables the log of a node that has not started yet."""
        self.node = node
        self.file = node.directory / "audit.jsonl"
        settings = f'audit.file = "{self.file}"\naudit.on_failure = "{on_failure}"\n'
        settings += f"audit.file_bytes_max = {FILE_BYTES_MAX}\naudit.files_max = 2\n"
        node.config.write_text(settings + node.config.read_text())

    def lines(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.file.read_text().split("\n")[:-1]]

    def find(self, **fields: object) -> dict[str, Any]:
        """Waits for a line with these fields, and returns the last such line."""

        def matches() -> list[dict[str, Any]]:
            return [line for line in self.lines() if fields.items() <= line.items()]

        wait_until(f"{self.node.name} logs {fields}", matches, timeout=10)
        return matches()[-1]

    def verify(self, sojourn: object = "sojourn") -> None:
        run(sojourn, "audit", "verify", self.file, "--cluster-key-file", self.node.directory / "cluster.key")

    @contextmanager
    def unwritable(self) -> Iterator[None]:
        """Pads the file so that the next line needs a rotation, and blocks that. Unlike a mount, this needs no root."""
        self._flush()
        obstacle = self.file.with_name("audit.jsonl.1")
        obstacle.mkdir()
        size = self.file.stat().st_size
        failures = self._count_failures()
        os.truncate(self.file, FILE_BYTES_MAX)
        try:
            self._write_line()
            wait_until("a write has failed", lambda: self._count_failures() > failures)
            yield
        finally:
            os.truncate(self.file, size)
            if self.node.is_serving:
                self._flush()
            obstacle.rmdir()

    def _write_line(self) -> None:
        call_api(self.node.api_port, "a wrong key", "sojourn.session.v1.SessionService/Get", {})

    def _flush(self) -> None:
        """Waits until all earlier lines are written."""
        now_ms = time.time_ns() // 1_000_000
        self._write_line()
        wait_until(
            "it is written", lambda: any(it["at_ms"] >= now_ms and it["method"] == "API key" for it in self.lines())
        )

    def _count_failures(self) -> int:
        return self.node.log.read_text().count("cannot write the audit log")
