"""One node of a test cluster."""

import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.support.polling import DEADLINE_S
from tests.support.processes import running, wait_for_server
from tests.support.resp import Client
from tests.support.web import fetch


class Node:
    """A node's ports. The methods that control its process are only for clusters that `Cluster.start` started."""

    process: subprocess.Popen[str]
    binaries: Path

    def __init__(self, name: str, directory: Path, ports: Sequence[int], cleanup: ExitStack) -> None:
        self.name = name
        self.region = name.split("-")[0]
        self.directory = directory
        self.config = directory / "sojournd.toml"
        self.log = directory / "log"
        self.grpc_port, self.operations_port, self.redis_port, self.api_port = ports
        self.cleanup = cleanup
        self.is_serving = False
        # A command that executes sojournd in a changed environment.
        self.launcher: Sequence[object] = ()

    def connect(self) -> Client:
        return Client(self.redis_port)

    def is_ready(self) -> bool:
        return fetch(self.operations_port, "/readyz").status == 200

    def metric(self, name: str, label: str = "") -> int:
        """The sum of the series whose labels contain the text."""
        lines = fetch(self.operations_port, "/metrics").body.decode().splitlines()
        rows = (line.rsplit(" ", 1) for line in lines if line.startswith(name))
        return round(sum(float(value) for series, value in rows if label in series))

    def start(self, binaries: Path) -> None:
        self.binaries = binaries
        command = [*self.launcher, binaries / "sojournd", "--config", self.config]
        self.process = self.cleanup.enter_context(running(*command, log=self.log))
        self.cleanup.callback(self.process.kill)

    def wait_until_ready(self) -> None:
        wait_for_server(self.process, self.log, self.is_ready)
        self.is_serving = True

    def stop(self) -> None:
        self.is_serving = False
        self.process.terminate()
        assert self.process.wait(DEADLINE_S) == 0, f"exit code of {self.name}"

    def kill(self) -> None:
        self.is_serving = False
        self.process.kill()
        self.process.wait()

    def restart(self) -> None:
        self.kill()
        self.start(self.binaries)
        self.wait_until_ready()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGSTOP)
        # The threads stop some time after the signal.
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)
