"""Everything that the faults and operations act on."""

import threading
from contextlib import ExitStack
from pathlib import Path

from tests.endurance.browsers import Web
from tests.endurance.deployment import Deployment
from tests.endurance.forwarding import Forwarding
from tests.endurance.history import Clock, Journal, Request
from tests.endurance.settings import Settings
from tests.endurance.sites import Sites
from tests.endurance.visitors import create_visitors
from tests.faults.network import private_network
from tests.stress.limits import cpu_quota
from tests.stress.load import build_generator
from tests.support import tools


class System(ExitStack):
    """The constructor installs software. `start` runs all processes in a private network until the context exits."""

    def __init__(self, settings: Settings, directory: Path, *, starts_on_previous_release: bool) -> None:
        super().__init__()
        tools.apt("nftables")
        build_generator()
        self.settings = settings
        self.clock = Clock()
        self.requests = Journal[Request](directory / "requests.jsonl")
        self.is_stopping = threading.Event()
        # Whether the faults and races are included that the previous release is known to mishandle.
        self.has_all_faults = False
        self.starts_on_previous_release = starts_on_previous_release
        binaries = settings.old_binaries if starts_on_previous_release else settings.binaries
        self.deployment = Deployment(settings, binaries, directory / "cluster", self.clock)
        self.sites = Sites(self.deployment, directory / "sites")
        self.forwarding = Forwarding(self.deployment, directory / "forwarder")
        web = Web(self.sites.ports, self.clock, self.requests)
        self.visitors = create_visitors(web, settings.timeouts.absolute_s, settings.seed)

    def start(self) -> None:
        self.enter_context(private_network(list(self.deployment.hosts.values())))
        self.enter_context(self.deployment).bootstrap()
        # A host without cgroups skips the run now, instead of at its first overload.
        with cpu_quota(self.deployment.nodes[0].process.pid, cores=1):
            self.forwarding.start()
        sites = self.enter_context(self.sites)
        sites.start_spring()
        sites.deploy(sites.previous_packages if self.starts_on_previous_release else sites.current_packages)

    def include_all_faults(self) -> None:
        self.has_all_faults = True
        for visitor in self.visitors:
            visitor.shares_cookies = True
