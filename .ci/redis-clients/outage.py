"""Real applications on two regions of three nodes: behind HAProxy, and while the other region is unreachable.

outage.py BIN_DIR; `run` installs the libraries and calls it.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from flask_balanced import lost_writes
from sites import HERE, PROVIDER_PORT, SITES, Browser, CheckError, Site, eventually

BASE_PORT = 25_201
EU_REDIS_PORTS = (25_221, 25_222, 25_223)
US_REDIS_PORT = 25_224
BALANCER_PORT = 25_230
FIRST_SITE_PORT = 25_301


def is_listening(port: int) -> bool:
    """Whether a server accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Lab:
    """The cluster and the servers around it, which stop when the stack is closed."""

    def __init__(self, programs: Path, stack: ExitStack) -> None:
        self.stack = stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.cli = [str(programs / "sojourn"), "--data", str(self.directory / "cluster")]
        ports = ["--base-port", str(BASE_PORT), "--redis-port", str(EU_REDIS_PORTS[0])]
        self.serve([*self.cli, "up", "--regions", "eu,us", "--nodes", "3", *ports], US_REDIS_PORT)
        self.converge()

    def serve(self, command: list[str], port: int, **environment: str) -> None:
        """Starts a server and waits for its port."""
        log = self.stack.enter_context((self.directory / f"{port}.log").open("w"))
        variables = {**os.environ, "PORT": str(port), **environment}
        process = self.stack.enter_context(subprocess.Popen(command, env=variables, stdout=log, stderr=log))
        self.stack.callback(process.terminate)
        eventually(f"{command[0]} listens", lambda: is_listening(port))

    def log(self, port: int) -> str:
        """The end of a server's output."""
        return (self.directory / f"{port}.log").read_text()[-1500:]

    def link(self, *arguments: str) -> None:
        """Partitions or heals the network between the regions."""
        subprocess.run([*self.cli, "link", *arguments], check=True, stdout=subprocess.DEVNULL)

    def converge(self) -> None:
        """Waits until all replicas are equal."""
        status = [*self.cli, "status", "--digests"]
        eventually("the replicas agree", lambda: not subprocess.run(status, capture_output=True, check=False).returncode)


class Visit:
    """One user of one site, before, during and after a network partition."""

    def __init__(self, lab: Lab, site: Site, eu_port: int) -> None:
        self.lab = lab
        self.site = site
        self.eu = eu_port
        self.us = eu_port + 1
        self.browser = Browser()
        self.newcomer = Browser()
        self.failure = ""
        for port, redis_port in [(self.eu, BALANCER_PORT), (self.us, US_REDIS_PORT)]:
            lab.serve(site.command(port, redis_port), port, REDIS_URL=f"redis://127.0.0.1:{redis_port}")

    def attempt(self, phase: Callable[[Visit], None]) -> None:
        """Runs a phase unless an earlier one has failed."""
        try:
            if not self.failure:
                phase(self)
        except (CheckError, OSError, ValueError) as error:
            self.failure = f"{phase.__name__}: {error}\n{self.lab.log(self.eu)}"

    def expect(self, browser: Browser, port: int, expected: str) -> None:
        """Checks the user with a copy of the cookies, which the site may clear."""
        user = self.site.user(browser.clone(), port)
        if user != expected:
            raise CheckError(f"the user at port {port} is {user}, not {expected}")

    def before_partition(self) -> None:
        """Logs in."""
        self.site.login(self.browser, self.eu)
        self.expect(self.browser, self.eu, "ada")

    def during_partition(self) -> None:
        """Logs out in eu. Then us, which cannot know that, writes the session with a later timestamp."""
        self.site.write(self.browser, self.eu)
        self.site.logout(self.browser.clone(), self.eu)
        self.expect(self.browser, self.us, "ada")
        self.site.write(self.browser, self.us)
        self.site.login(self.newcomer, self.eu)
        self.expect(self.newcomer, self.eu, "ada")

    def after_heal(self) -> None:
        """The logout and the new login hold in both regions, and the stale cookie does not block another login."""
        for port in (self.us, self.eu):
            self.expect(self.browser, port, "nobody")
            self.expect(self.newcomer, port, "ada")
        self.site.login(self.browser, self.eu)
        self.expect(self.browser, self.eu, "ada")


def start_balancer(lab: Lab) -> None:
    """Spreads connections over the nodes of eu."""
    lines = ["listen redis", "mode tcp", f"bind 127.0.0.1:{BALANCER_PORT}", "balance roundrobin"]
    lines += [f"timeout {kind} 5m" for kind in ("connect", "client", "server")]
    lines += [f"server node-{port} 127.0.0.1:{port}" for port in EU_REDIS_PORTS]
    config = lab.directory / "haproxy.cfg"
    config.write_text("\n".join([*lines, ""]))
    lab.serve(["haproxy", "-db", "-f", str(config)], BALANCER_PORT)


def run_phase(visits: list[Visit], phase: Callable[[Visit], None]) -> None:
    """Runs a phase for all sites concurrently."""
    with ThreadPoolExecutor(len(visits)) as pool:
        list(pool.map(lambda visit: visit.attempt(phase), visits))


def main() -> int:
    """Prints one line for each check."""
    with ExitStack() as stack:
        lab = Lab(Path(sys.argv[1]).resolve(), stack)
        start_balancer(lab)
        lost = lost_writes(BALANCER_PORT)
        print("FAIL" if lost else "ok  ", f"Flask-Session through HAProxy: {lost} wrong responses", flush=True)

        lab.serve(["node", str(HERE / "oidc_provider.cjs")], PROVIDER_PORT)
        visits = [Visit(lab, site, FIRST_SITE_PORT + 2 * index) for index, site in enumerate(SITES)]
        run_phase(visits, Visit.before_partition)
        lab.converge()
        lab.link("cut", "eu", "us")
        run_phase(visits, Visit.during_partition)
        lab.link("heal", "--all")
        lab.converge()
        run_phase(visits, Visit.after_heal)
    for visit in visits:
        print("FAIL" if visit.failure else "ok  ", f"{visit.site.name} across a network partition", visit.failure)
    return int(lost > 0 or any(visit.failure for visit in visits))


if __name__ == "__main__":
    sys.exit(main())
