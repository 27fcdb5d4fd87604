"""A cluster on network hosts of this machine, for drills.

Each host is a network namespace with an address, files and a certificate of its own. The
commands are those of the documentation: its blocks that are marked `drill`.
"""

from __future__ import annotations

import json
import os
import pty
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

ROOT = Path(__file__).resolve().parents[2]
PAGES = sorted([*ROOT.glob("docs/*/*.md"), ROOT / "deploy/README.md"])
INSIDE = "SOJOURN_DRILL_INSIDE"
# The exit code if no network hosts can be made.
NO_HOSTS = 77
PATIENCE_S = 120
# In a mount namespace of its own each host sees its own files at the usual places.
ENTER = 'mount --bind "$1/etc" /etc && mount --bind "$1/lib" /var/lib && shift && exec "$@"'
# What programs need of this machine's own settings.
SETTINGS = ["nsswitch.conf", "passwd", "group", "ld.so.cache", "ssl/openssl.cnf"]
REGIONS = ["eu", "us", "ap"]
NINE = [f"{region}-{number}" for region in REGIONS for number in [1, 2, 3]]

started = time.monotonic()


def say(text: str) -> None:
    """Tells how far it is."""
    print(f"\n== {text} (after {time.monotonic() - started:.0f} s)", flush=True)


def block(name: str) -> str:
    """The block of the documentation that is marked with a name."""
    for page in PAGES:
        found = re.search(rf"^```\w+ drill {name}\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)
        if found:
            return found[1]
    raise SystemExit(f"no page has a drill block named {name}")


def run(*command: str) -> None:
    """Runs a command that must succeed."""
    subprocess.run(command, check=True)


def until(what: str, holds: Callable[[], bool]) -> None:
    """Waits until something holds."""
    began = time.monotonic()
    while not holds():
        if time.monotonic() - began > PATIENCE_S:
            raise SystemExit(f"not within {PATIENCE_S} s: {what}")
        time.sleep(0.2)


class Host:
    """A machine of its own."""

    def __init__(self, folder: Path, network: str, number: int) -> None:
        self.network, self.files = network, folder / network
        self.address = f"10.0.0.{number}"
        for place in ["etc/sojourn/tls", "etc/ssl", "lib", "home"]:
            (self.files / place).mkdir(parents=True)
        for name in SETTINGS:
            if (Path("/etc") / name).exists():
                shutil.copy(Path("/etc") / name, self.files / "etc" / name)
        run("ip", "netns", "add", network)
        run("ip", "-n", network, "link", "set", "lo", "up")

    def plug_in(self, switch: str, device: str = "eth0", address: str | None = None) -> None:
        """Gives the host an address at a switch."""
        port = f"p-{self.network}" if device == "eth0" else f"{device}-{self.network}"
        run("ip", "link", "add", port, "type", "veth", "peer", device, "netns", self.network)
        run("ip", "link", "set", port, "master", switch, "up")
        run("ip", "-n", self.network, "addr", "add", f"{address or self.address}/24", "dev", device)
        run("ip", "-n", self.network, "link", "set", device, "up")

    def command(self, *command: str) -> list[str]:
        """A command as it runs on this host, and no longer than this program."""
        enter = ["nsenter", f"--net=/run/netns/{self.network}", "unshare", "--mount"]
        dies = ["setpriv", "--pdeathsig", "KILL"]
        return [*enter, "sh", "-c", ENTER, "sh", str(self.files), *dies, *command]


class Node:
    """A `sojournd` on a host."""

    def __init__(self, host: Host, name: str, program: Path) -> None:
        self.host, self.name, self.program = host, name, program
        self.region = name.split("-")[0]
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, *wrapper: str) -> None:
        """Starts the node, by another program if one is named; it logs beside its files."""
        config = "/etc/sojourn/sojournd.toml"
        with (self.host.files / f"{self.name}.log").open("ab") as log:
            command = self.host.command(*wrapper, str(self.program), "--config", config)
            self.process = subprocess.Popen(command, stderr=log, stdin=subprocess.DEVNULL)

    def revive(self) -> None:
        """Starts the node if it has ended."""
        if not self.process or self.process.poll() is not None:
            self.start()

    def send(self, number: signal.Signals) -> None:
        """Sends a signal."""
        if self.process:
            self.process.send_signal(number)

    def stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Ends the node and waits for it."""
        self.send(number)
        if self.process:
            self.process.wait(PATIENCE_S)

    def lose_disk(self) -> None:
        """Ends the node at once and empties its disk."""
        self.stop(signal.SIGKILL)
        shutil.rmtree(self.host.files / "lib/sojourn", ignore_errors=True)


class Cluster:
    """Nodes in three regions, an operator's desk and a shop, whose application uses the cluster."""

    def __init__(self, folder: Path, built: Path, names: Iterable[str] = NINE) -> None:
        self.folder, self.built = folder, built
        self.authority = folder / "authority"
        self.hosts = {name: Host(folder, name, 11 + at) for at, name in enumerate(names)}
        self.desk, self.shop = Host(folder, "desk", 2), Host(folder, "shop", 3)
        self.nodes = {name: Node(host, name, built / "sojournd") for name, host in self.hosts.items()}
        self.wire()

    def wire(self) -> None:
        """A switch in each region, and lines from there to a switch between all."""
        run("ip", "link", "add", "backbone", "type", "bridge")
        run("ip", "link", "set", "backbone", "up")
        for region in REGIONS:
            run("ip", "link", "add", region, "type", "bridge")
            run("ip", "link", "add", f"to-{region}", "type", "veth", "peer", f"from-{region}")
            run("ip", "link", "set", f"to-{region}", "master", "backbone", "up")
            run("ip", "link", "set", f"from-{region}", "master", region, "up")
            run("ip", "link", "set", region, "up")
        for name, host in self.hosts.items():
            host.plug_in(name.split("-")[0])
        for host in [self.desk, self.shop]:
            host.plug_in("backbone")
        self.tell_names()

    def tell_names(self) -> None:
        """Tells all hosts where the nodes are."""
        lines = [f"{node.host.address} {node.name}.example\n" for node in self.nodes.values()]
        for host in [*self.hosts.values(), self.desk, self.shop]:
            (host.files / "etc/hosts").write_text("127.0.0.1 localhost\n" + "".join(lines))

    def play(self, script: str, host: Host | None = None, quiet: bool = False) -> str:
        """Runs a block as somebody at a terminal does, who agrees to what is asked."""
        host = host or self.desk
        if not quiet:
            print("".join(f"  $ {line}\n" for line in script.splitlines()), end="", flush=True)
        terminal, keyboard = pty.openpty()
        os.write(terminal, b"y\n" * 8)
        began = time.monotonic()
        environment = {"PATH": f"{self.built}:{os.environ['PATH']}", "HOME": str(host.files / "home")}
        played = subprocess.run(
            host.command("bash", "-euo", "pipefail", "-c", script),
            cwd=host.files / "home",
            env=environment,
            stdin=keyboard,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        os.close(terminal)
        os.close(keyboard)
        if not quiet:
            print("".join(f"    {line}\n" for line in played.stdout.splitlines()), end="")
            print(f"    took {time.monotonic() - began:.1f} s", flush=True)
        if played.returncode:
            raise SystemExit(f"exit code {played.returncode}: {script}\n{played.stdout}")
        return played.stdout

    def make_authority(self) -> None:
        """A new certificate authority, away from all nodes."""
        self.authority.mkdir()
        self.play(f"cd {self.authority}\n{block('authority')}", quiet=True)

    def issue(self, identity: str, names: str, folder: Path, environment: str = "") -> None:
        """Signs a certificate and copies it to where it is used."""
        made = block("certificate").replace("node/eu/eu-1,DNS:eu-1.example", identity + names)
        self.play(f"cd {self.authority}\n{environment} {made}", quiet=True)
        for name in ["node.key", "node.pem"]:
            shutil.copy(self.authority / name, folder / name)

    def certify(self, node: Node, environment: str = "") -> None:
        """Gives a node its certificate. `environment` has variable assignments for OpenSSL."""
        names = f",DNS:{node.name}.example"
        self.issue(f"node/{node.region}/{node.name}", names, node.host.files / "etc/sojourn/tls", environment)

    def certify_clients(self) -> None:
        """Gives the operator and the application theirs."""
        for name, host in [("operator", self.desk), ("shop", self.shop)]:
            home = host.files / "home"
            self.issue(f"client/{name}", "", home)
            shutil.copy(home / "node.pem", home / "me.pem")
            shutil.copy(home / "node.key", home / "me.key")

    def trust(self, authorities: Iterable[Path]) -> None:
        """Says to everybody which authorities count."""
        trusted = "".join((authority / "ca.pem").read_text() for authority in authorities)
        for host in self.hosts.values():
            (host.files / "etc/sojourn/tls/ca.pem").write_text(trusted)
        for host in [self.desk, self.shop]:
            (host.files / "home/ca.pem").write_text(trusted)
        self.hang_up()

    def hang_up(self) -> None:
        """Has all nodes read their certificates now."""
        for node in self.nodes.values():
            node.send(signal.SIGHUP)

    def configuration(self, node: Node) -> str:
        """The file of a node: that of the documentation with its name."""
        return block("configuration").replace(
            '"eu-1"\nregion = "eu"', f'"{node.name}"\nregion = "{node.region}"'
        )

    def install(self, node: Node) -> None:
        """Puts a node's files into their places."""
        (node.host.files / "etc/sojourn/sojournd.toml").write_text(self.configuration(node))
        shutil.copy(self.folder / "cluster.key", node.host.files / "etc/sojourn/cluster.key")
        self.certify(node)

    def found(self) -> None:
        """Makes certificates and keys, and starts all nodes."""
        self.make_authority()
        self.play(f"openssl rand -hex 32 > {self.folder}/cluster.key", quiet=True)
        for node in self.nodes.values():
            self.install(node)
        self.certify_clients()
        self.trust([self.authority])
        for node in self.nodes.values():
            node.start()
        until("the cluster answers", self.answers)
        self.play(block("context"))
        self.wait_settled()

    def status(self) -> dict[str, dict[str, object]]:
        """What the nodes say of themselves; nothing if the cluster cannot be reached."""
        asked = subprocess.run(
            self.desk.command(str(self.built / "sojourn"), "status", "--json"),
            env={"HOME": str(self.desk.files / "home")},
            cwd=self.desk.files / "home",
            capture_output=True,
            check=False,
        )
        nodes = json.loads(asked.stdout)["nodes"] if asked.returncode == 0 else []
        return {node["name"]: node for node in nodes}

    def answers(self) -> bool:
        """Whether any node takes calls."""
        access = ["--endpoints", "eu-1.example:7001", "--ca", "ca.pem", "--cert", "me.pem", "--key", "me.key"]
        command = self.desk.command(str(self.built / "sojourn"), "members", *access)
        home = self.desk.files / "home"
        asked = subprocess.run(command, cwd=home, env={"HOME": str(home)}, capture_output=True, check=False)
        return asked.returncode == 0

    def settled(self) -> bool:
        """Whether all nodes take calls, and no layout is under way."""
        status = self.status()
        ready = [
            name for name, node in status.items() if node.get("ready") and not node["next_layout_version"]
        ]
        return sorted(ready) == sorted(self.nodes)

    def wait_settled(self) -> None:
        """Waits until the cluster is as it should be."""
        until(f"{', '.join(self.nodes)} are ready", self.settled)

    def forget(self, names: Iterable[str]) -> None:
        """Ends nodes that were removed."""
        for name in list(names):
            self.nodes.pop(name).lose_disk()

    def add(self, nodes: Iterable[Node]) -> None:
        """New nodes come up."""
        new = list(nodes)
        self.nodes.update({node.name: node for node in new})
        self.tell_names()
        for node in new:
            self.install(node)
            node.start()
        self.wait_settled()

    def soak(self, users: int, *flags: str) -> subprocess.Popen[str]:
        """Puts users of an application to work."""
        endpoints = ",".join(f"{name}.example:7001" for name in self.nodes)
        access = ["--endpoints", endpoints, "--ca", "ca.pem", "--cert", "me.pem", "--key", "me.key"]
        command = [str(self.built / "sojourn"), "soak", "--json", "--users", str(users), *flags, *access]
        home = self.shop.files / "home"
        return subprocess.Popen(
            self.shop.command(*command), cwd=home, env={"HOME": str(home)}, stdout=subprocess.PIPE, text=True
        )

    def print_logs(self) -> None:
        """What the nodes have told last."""
        for log in sorted(self.folder.glob("*/*.log")):
            print(f"-- {log.name}", *log.read_text().splitlines()[-12:], sep="\n")


def judge(soak: subprocess.Popen[str], expected_error: str | None = None) -> bool:
    """Stops the load. Returns whether no write was lost, and no request failed except with `expected_error`."""
    soak.send_signal(signal.SIGTERM)
    told, _ = soak.communicate(timeout=5 * PATIENCE_S)
    report = json.loads(told)
    print(json.dumps(report, indent=2))
    faults = [count for found in report["regions"].values() for count in found.values()]
    errors = [error for error in report["failed"] if not (expected_error and error.startswith(expected_error))]
    return not errors and bool(report["regions"]) and not any(faults)


def enter() -> None:
    """Begins this program anew with a network and mounts of its own, as any user may."""
    private = ["unshare", "--user", "--map-root-user", "--net", "--mount"]
    able = subprocess.run(
        [*private, "mount", "-t", "tmpfs", "none", "/run"], capture_output=True, check=False
    )
    if able.returncode:
        program = Path(sys.argv[0]).name
        print(
            f"{program}: cannot create network namespaces: {able.stderr.decode().strip()}", file=sys.stderr
        )
        raise SystemExit(NO_HOSTS)
    os.environ[INSIDE] = "yes"
    os.execvp(private[0], [*private, sys.executable, *sys.orig_argv[1:]])


Made = TypeVar("Made", bound=Cluster)


@contextmanager
def on_hosts(make: Callable[[Path], Made]) -> Iterator[Made]:
    """A cluster in a folder of its own, of which nothing is left at the end."""
    if INSIDE not in os.environ:
        enter()
    run("mount", "-t", "tmpfs", "none", "/run")
    with tempfile.TemporaryDirectory(prefix="sojourn-drill-") as folder:
        cluster = make(Path(folder))
        try:
            yield cluster
        except BaseException:
            cluster.print_logs()
            raise
        finally:
            for node in cluster.nodes.values():
                node.stop(signal.SIGKILL)
