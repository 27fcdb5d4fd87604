"""Three regions of three nodes, each with a spare host for scaling."""

import json
import shutil
import threading
from collections.abc import Callable
from pathlib import Path

from tests.endurance.history import REGIONS, Clock
from tests.endurance.settings import Settings
from tests.faults.region import FIRST_GROUP, Host
from tests.keys.key_files import configure, install, new_key
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.processes import run_combined
from tests.support.shim import Shim
from tests.support.web import fetch

REGION_SIZE = 3
# Long enough for a pause between the faults.
PATIENCE_S = 600
CLUSTER_KEY = "cluster.key"
DISK_KEY = "disk.key"


class Deployment(Cluster):
    """`nodes` are the current members."""

    def __init__(self, settings: Settings, binaries: Path, directory: Path, clock: Clock) -> None:
        super().__init__(binaries, directory, **dict.fromkeys(REGIONS, REGION_SIZE + 1))
        self.settings = settings
        self.clock = clock
        self.hosts = {
            node: Host(node, group, Shim(directory / f"{node.name}.faults"))
            for group, node in enumerate(self.nodes, FIRST_GROUP)
        }
        self.spares = {node.region: node for node in self.nodes}
        self.permanent_nodes = [node for node in self.nodes if node not in self.spares.values()]
        # Whoever takes a node out of service holds its region's lock, so the region keeps its majority.
        self.region_locks = {region: threading.Lock() for region in REGIONS}
        self.unexpected_exits: list[str] = []

    def nodes_in(self, region: str) -> list[Node]:
        return [node for node in self.permanent_nodes if node.region == region]

    def bootstrap(self) -> None:
        self.configure(self.settings.node_config)
        # The operator's copies
        shutil.copy(self.nodes[0].directory / CLUSTER_KEY, self.directory)
        install(new_key(self.directory / DISK_KEY), DISK_KEY, self.nodes)
        for node in self.nodes:
            configure(node, disk_key_file=node.directory / DISK_KEY)
            # A new cluster waits for all of its seeds.
            for spare in self.spares.values():
                node.config.write_text(node.config.read_text().replace(f", '127.0.0.1:{spare.grpc_port}'", ""))
        self.nodes = list(self.permanent_nodes)
        self.use_cli(self.binaries)
        for node in self.nodes:
            node.start(self.binaries)
        for node in self.nodes:
            self.wait_until_serving(node)
        timeouts = self.settings.timeouts
        limits = [f"--idle={timeouts.idle_s}s", f"--absolute={timeouts.absolute_s}s"]
        self.cli("policy", "set", NAMESPACE, *limits, "--consistency=all")

    def use_cli(self, binaries: Path) -> None:
        self.binaries = binaries
        self.command = self.command_at(self.nodes[0])
        endpoints = ",".join(f"127.0.0.1:{node.grpc_port}" for node in self.permanent_nodes)
        self.command[self.command.index("--endpoints") + 1] = endpoints

    def repeat_cli(self, *words: object, unless: Callable[[], bool] = lambda: False) -> None:
        """Repeats a command that a fault has interrupted. `unless` detects that it has taken effect anyway."""

        def succeeds() -> bool:
            started_at = self.clock.now()
            output = ""
            try:
                output = run_combined(*self.command, *words, timeout=PATIENCE_S)
            except AssertionError as failure:
                output = str(failure)
                if not unless():
                    raise
            finally:
                with (self.directory / "commands.log").open("a") as log:
                    print(f"{started_at:.0f} to {self.clock.now():.0f} s:", *words, f"\n{output}", file=log)
            return True

        what = f"`sojourn {words[0]} {words[1]}` succeeds"
        wait_until(what, succeeds, timeout=PATIENCE_S, interval=3, ignore=(AssertionError,))

    def start_node(self, node: Node, binaries: Path) -> None:
        node.start(binaries)
        self.wait_until_serving(node)

    def wait_until_serving(self, node: Node) -> None:
        def is_serving() -> bool:
            assert node.process.poll() is None, f"{node.name} exited:\n{node.log.read_text()[-2_000:]}"
            return fetch(node.operations_port, "/readyz?wait_for_peers", timeout=5).status == 200

        wait_until(f"{node.name} is ready", is_serving, timeout=PATIENCE_S, interval=0.5, ignore=(OSError,))
        node.is_serving = True

    def wait_until_balanced(self) -> None:
        """Unlike `settle`, this does not compare the replicas, which change under load."""

        def is_balanced() -> bool:
            views = json.loads(self.cli("status", "--json"))["nodes"]
            return len(views) == len(self.nodes) and all(
                view.get("ready") and not view["next_layout_version"] for view in views
            )

        what = "all nodes are ready, and no partition moves"
        wait_until(what, is_balanced, timeout=PATIENCE_S, interval=2, ignore=(AssertionError,))

    def restart_exited_nodes(self) -> None:
        """Does the job of systemd."""
        for node in self.nodes:
            process = node.process
            if process.poll() is not None and node.is_serving and process is node.process:
                self.unexpected_exits.append(f"{node.name} exited with {process.returncode}")
                self.clock.log(self.unexpected_exits[-1])
                node.start(node.binaries)
