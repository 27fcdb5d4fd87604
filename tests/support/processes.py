"""Runs commands and servers. In this module, `env` adds to the environment, and None removes a variable."""

import os
import select
import shlex
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.support.polling import wait_until

Variables = Mapping[str, object]
STOP_TIMEOUT_S = 30


@contextmanager
def running(
    *command: object, log: Path | None = None, env: Variables | None = None, **options: Any
) -> Iterator[subprocess.Popen[str]]:
    """Runs a program for the duration of the context. Its child processes do not outlive the context either."""
    variables = {name: str(value) for name, value in {**os.environ, **(env or {})}.items() if value is not None}
    options.setdefault("stdin", subprocess.DEVNULL)
    with ExitStack() as stack:
        if log:
            options["stdout"] = options["stderr"] = stack.enter_context(log.open("a"))
        words = [str(word) for word in command]
        process = subprocess.Popen(words, env=variables, text=True, errors="replace", process_group=0, **options)
        stack.enter_context(process)
        try:
            yield process
        finally:
            process.terminate()
            try:
                process.wait(STOP_TIMEOUT_S)
            finally:
                _kill_group(process)


def _kill_group(leader: subprocess.Popen[str]) -> None:
    # A PID is reused only once its group is empty. The new process may lead the group of another test's server.
    if leader.returncode is not None and Path(f"/proc/{leader.pid}").exists():
        return
    with suppress(ProcessLookupError):
        os.killpg(leader.pid, signal.SIGKILL)


def run(*command: object, status: int | None = 0, stdin: str = "", timeout: float = 600, **options: Any) -> str:
    """Returns the standard output of a command that must exit with `status`. None accepts any status."""
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options}
    line = shlex.join(map(str, command))
    with running(*command, stdin=subprocess.PIPE, **options) as process:
        try:
            output, errors = process.communicate(stdin, timeout)
        except subprocess.TimeoutExpired as expired:
            printed = ((expired.stdout or b"") + (expired.stderr or b"")).decode(errors="replace")
            raise AssertionError(f"{line} timed out after {timeout} s:\n{printed}") from None
    if status not in (None, process.returncode):
        raise AssertionError(f"{line} exited with {process.returncode}, not {status}:\n{output}{errors or ''}")
    return output


def run_combined(*command: object, **options: Any) -> str:
    """Like `run`, but the result includes the standard error."""
    return run(*command, stderr=subprocess.STDOUT, **options)


def exchange_line(process: subprocess.Popen[str], line: str = "", timeout: float = 30) -> str:
    """Talks to a program that prints one line for each line of input. The result is empty if the program exits."""
    assert process.stdin and process.stdout
    print(line, file=process.stdin, flush=True)
    assert select.select([process.stdout], [], [], timeout)[0], f"no response from {process.args!r} in {timeout} s"
    return process.stdout.readline().strip()


def wait_for_server(process: subprocess.Popen[str], log: Path, is_ready: Callable[[], object]) -> None:
    """Fails with the end of the server's log if it exits or does not become ready."""

    def has_started() -> object:
        assert process.poll() is None, f"{process.args!r} exited"
        return is_ready()

    try:
        wait_until(f"{process.args!r} is ready", has_started, ignore=(OSError,))
    except AssertionError as failure:
        failure.add_note(log.read_text()[-2_000:])
        raise
