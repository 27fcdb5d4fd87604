"""Runs an Express, a Django and a Spring site in each region."""

import shutil
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.endurance.deployment import Deployment
from tests.endurance.history import REDIS_SITE, REGIONS
from tests.endurance.settings import PREVIOUS_RELEASE
from tests.erasure_frameworks.sites import NODE_PACKAGES, REDIS
from tests.python.package import PACKAGE, PREVIOUS_REQUIREMENTS, REQUIREMENTS
from tests.spring.sites import Variant, build, running_launcher
from tests.support import ROOT, node_package, tools
from tests.support.cluster import NAMESPACE
from tests.support.ports import is_open, reserve_ports
from tests.support.processes import run, running, wait_for_server

APPS = Path(__file__).with_name("apps")
PACKAGE_SITES = ("express", "django")


def namespace_of(site: str) -> str:
    return REDIS if site == REDIS_SITE else NAMESPACE


class Packages(NamedTuple):
    """One release of Sojourn's packages."""

    express_site: Path
    python_path: Path


def _install_packages(directory: Path, node_sources: Path, python_path: Path) -> Packages:
    (directory / "node_modules").mkdir(parents=True)
    (directory / "node_modules/sojourn-client").symlink_to(node_sources)
    return Packages(Path(shutil.copy(APPS / "express_site.cjs", directory)), python_path)


def _compile_spring_pages() -> Path:
    source = APPS / "EndurancePages.java"
    options = ["-Xlint:all,-classfile,-path", "-Werror", "-parameters", "-cp", build("boot3")]
    return tools.cached("spring-pages", source.read_text(), lambda it: run("javac", *options, "-d", it, source))


class Sites(ExitStack):
    """The constructor installs all software, because the run's network reaches no package registry."""

    def __init__(self, deployment: Deployment, directory: Path) -> None:
        super().__init__()
        directory.mkdir()
        self.deployment = deployment
        self.directory = directory
        self.ports = {(site, region): reserve_ports() for site in PACKAGE_SITES for region in REGIONS}
        self.servers = {key: self.enter_context(ExitStack()) for key in self.ports}
        self.node_modules = tools.npm(*NODE_PACKAGES)
        self.python = tools.venv(*REQUIREMENTS, *PREVIOUS_REQUIREMENTS)
        self.spring_pages = _compile_spring_pages()

        node_sources = node_package.copy_sources(directory / "checkout")
        node_package.pack(node_sources)
        python_sources = shutil.copytree(PACKAGE / "src", directory / "python")
        self.current_packages = _install_packages(directory / "current", node_sources, python_sources)
        archive = directory / "previous-python.zip"
        run("git", "archive", "--output", archive, f"{PREVIOUS_RELEASE}:client/python/src", cwd=ROOT)
        node_sources = node_package.pack_release(PREVIOUS_RELEASE).parent / node_package.PACKAGE
        self.previous_packages = _install_packages(directory / "previous", node_sources, archive)

    def start_spring(self) -> None:
        launcher = self.enter_context(running_launcher("boot3", self.directory, extra_classes=self.spring_pages))
        idle_s = self.deployment.settings.timeouts.idle_s
        others = ["spring.main.sources=example.EndurancePages", f"spring.session.timeout={idle_s}s"]
        for region in REGIONS:
            sentinels = ",".join(f"127.0.0.1:{node.redis_port}" for node in self.deployment.nodes_in(region))
            redis = ["sentinel.master=mymaster", f"sentinel.nodes={sentinels}", "timeout=3s"]
            site = launcher.start(Variant("servlet", "default", "jedis"), *redis, others=others)
            self.ports[REDIS_SITE, region] = site.port

    def deploy(self, packages: Packages) -> None:
        """Starts or restarts the Express and Django sites, one at a time."""
        for (site, region), server in self.servers.items():
            server.close()
            port = self.ports[site, region]
            nodes = self.deployment.nodes_in(region)
            # The sites prefer different nodes.
            first = PACKAGE_SITES.index(site)
            env = {
                "NODE_PATH": self.node_modules,
                "PORT": port,
                "PYTHONPATH": packages.python_path,
                "SOJOURN_API_KEY": self.deployment.api_key,
                "SOJOURN_NAMESPACE": NAMESPACE,
                "SOJOURN_URL": ",".join(f"http://127.0.0.1:{it.api_port}" for it in nodes[first:] + nodes[:first]),
            }
            django = [self.python, APPS / "django_endurance_site.py"]
            command = ["node", packages.express_site] if site == "express" else django
            log = self.directory / f"{site}-{region}.log"
            process = server.enter_context(running(*command, log=log, env=env, cwd=self.directory))
            wait_for_server(process, log, partial(is_open, port))
