"""A shell in which the manual's blocks run one after another, as a reader would enter them."""

import shlex
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from tests.support.processes import exchange_line, running

BLOCK_TIMEOUT_S = 600


class Terminal(ExitStack):
    """Keeps its variables, working directory and background jobs. `wrapper` is a command that starts the shell."""

    def __init__(self, directory: Path, *wrapper: object) -> None:
        super().__init__()
        self.files = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="sojourn-terminal-")))
        self.count = 0
        shell = running(
            *wrapper, "bash", "-euo", "pipefail", cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self.process = self.enter_context(shell)

    def play(self, script: str) -> str:
        """Returns the script's standard output. Any failed command ends the shell."""
        return self._execute(script, "source {0} >{0}.out 2>{0}.err </dev/null; echo 0", "0")

    def run(self, command: str, *, succeeds: bool = True) -> str:
        """Returns all output of a command. It runs in a subshell, so it can be repeated after a failure."""
        line = "(source {0}) >{0}.out 2>&1 </dev/null && echo 0 || echo 1"
        return self._execute(command, line, "0" if succeeds else "1")

    def errors(self) -> str:
        """The standard error of all played scripts and their background jobs."""
        return "".join(file.read_text() for file in sorted(self.files.glob("*.err")))

    def _execute(self, script: str, line: str, expected: str) -> str:
        self.count += 1
        file = self.files / f"{self.count:05}"
        file.write_text(script)
        status = exchange_line(self.process, line.format(shlex.quote(str(file))), BLOCK_TIMEOUT_S)
        output = file.with_suffix(".out").read_text(errors="replace")
        assert status == expected, f"{script}\nprinted:\n{output}{self.errors()[-2_000:]}"
        return output.strip()
