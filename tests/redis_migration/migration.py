"""Controls the migration commands."""

import signal

from tests.support.polling import DEADLINE_S, wait_until
from tests.support.processes import run_combined, running


class Migration:
    """Runs `sojourn import redis` and `sojourn export redis` for one prefix. `{}` stands for `from` or `to`."""

    def __init__(self, servers, prefix, redis_url, *redis_flags):
        self.servers = servers
        self.prefix = prefix
        self.redis_flags = ["--{}", redis_url, *redis_flags]
        self.state = servers.cluster.directory / (prefix.replace(":", "-") + "state")
        self.log = self.state.with_suffix(".log")
        self.direction = "import"
        self.process = None

    def arguments(self, *flags):
        redis, sojourn = ("from", "to") if self.direction == "import" else ("to", "from")
        servers = self.servers
        arguments = [servers.cluster.binaries / "sojourn", self.direction, "redis", "--json", "--prefix", self.prefix]
        arguments += [
            f"--{sojourn}",
            f"rediss://127.0.0.1:{servers.cluster.nodes[0].redis_port}",
            "--state",
            self.state,
        ]
        arguments += [f"--{sojourn}-ca", servers.cluster.certificates / "ca.pem"]
        arguments += [f"--{sojourn}-password-file", servers.password_file]
        return [*arguments, *(str(flag).replace("{}", redis) for flag in self.redis_flags), *flags]

    def once(self, *flags, code=0):
        return run_combined(*self.arguments(*flags), status=code, timeout=DEADLINE_S)

    def start(self):
        self.process = self.servers.stack.enter_context(running(*self.arguments("--every", "200ms"), log=self.log))

    def wait_for(self, condition, what):
        def holds():
            assert self.process.poll() is None, f"the migration exited: {self.log.read_text()[-500:]}"
            return condition()

        wait_until(what, holds)

    def wait_for_passes(self, count):
        goal = self.log.read_text().count("copied") + count
        self.wait_for(lambda: self.log.read_text().count("copied") >= goal, "a pass is complete")

    def kill_while_writing(self):
        """Starts the migration, and kills it as soon as it has added a record to its state file."""
        self.start()
        old = self.state.read_bytes()[-200:] if self.state.exists() else b""

        def is_writing():
            tail = self.state.read_bytes()[-200:] if self.state.exists() else b""
            return tail != old and b"offered_expiry_ms" in tail

        self.wait_for(is_writing, "the migration writes")
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        assert self.process.wait(DEADLINE_S) == 0, "exit code after Ctrl-C"
