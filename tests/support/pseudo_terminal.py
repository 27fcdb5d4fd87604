"""Runs a command in a real terminal, as an operator does."""

import os
import pty
import select
from contextlib import ExitStack, suppress

from tests.support.processes import Variables, running

PROMPT = "[y/N] "
TIMEOUT_S = 60


class PseudoTerminal(ExitStack):
    """The command's controlling terminal, so that Ctrl-C sends it a signal."""

    def __init__(self, *command: object, env: Variables | None = None) -> None:
        super().__init__()
        self.screen = ""
        self.master, slave = pty.openpty()
        self.callback(os.close, self.master)
        # The processes of a shell's background job inherit an ignored SIGINT.
        launcher = ("env", "--default-signal=INT", "setsid", "--ctty", "--wait")
        try:
            self.process = self.enter_context(
                running(*launcher, *command, env=env, stdin=slave, stdout=slave, stderr=slave)
            )
        finally:
            os.close(slave)

    def asks(self) -> bool:
        """Reads until the command prompts or exits."""
        while not self.screen.endswith(PROMPT):
            if not self._read():
                return False
        return True

    def finish(self, keys: str = "") -> int:
        """Types the keys, and returns the exit code, or the number of the signal that ended the command."""
        os.write(self.master, keys.encode())
        while self._read():
            pass
        return self.process.wait(TIMEOUT_S)

    def _read(self) -> bool:
        assert select.select([self.master], [], [], TIMEOUT_S)[0], f"the command hangs after:\n{self.screen}"
        # Linux reports a closed terminal as an I/O error.
        with suppress(OSError):
            self.screen += os.read(self.master, 4096).decode().replace("\r", "")
            return True
        return False
