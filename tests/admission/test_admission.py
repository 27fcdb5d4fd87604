"""Every kind of ending, for every way in, in both orders. A way's cells run together, and share each arrival."""

import functools
import shutil
import uuid
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.admission.endings import ENDINGS, Ending, Target
from tests.admission.sites import Browser
from tests.admission.ways import WAYS, Servers, Way
from tests.support import node_package, tools
from tests.support.cluster import Cluster
from tests.support.ports import is_open, reserve_ports
from tests.support.processes import running, wait_for_server
from tests.support.provider import running_provider
from tests.support.redis_server import running_redis

IMPOSSIBLE_ON_REDIS_PORT = {
    "oidc_logout": "A Redis key has no OIDC claims.",
    "token_reuse": "A Redis client cannot follow the rotation of a key's ID, so it has no refresh tokens.",
}
TABLE = [
    (way, ending, order)
    for way in WAYS
    for ending in ENDINGS
    for order in ("ending_first", "arrival_first")
    if not (WAYS[way].uses_redis_port and ending in IMPOSSIBLE_ON_REDIS_PORT)
]


class Cell:
    def __init__(self, way: Way, ending: Ending, ends_first: bool) -> None:
        self.way = way
        self.ending = ending
        self.ends_first = ends_first
        self.failure: AssertionError | None = None
        self.namespace = way.add_namespace() if ending.affects_namespace else way.shared_namespace
        self.victim = Browser(way.origin(self.namespace), uuid.uuid4().hex)
        self.caller = Browser(way.origin(self.namespace), self.victim.user) if ending.has_caller else None
        self.bystander = Browser(way.origin(way.shared_namespace), uuid.uuid4().hex)
        self.later_login: Browser | None = None

    def end(self) -> None:
        way = self.way
        cluster = way.servers.running if self.ending.needs_record and self.ends_first else way.cluster
        if self.ending.needs_record:
            way.store(self.namespace, self.victim)
        sites = (way.site(cluster, self.namespace), way.direct_site(cluster, self.namespace))
        if self.caller and self.ends_first and not self.caller.is_logged_in(sites[0]):
            # The other device's session has not arrived either, so it logs in again.
            self.caller = Browser(sites[0], self.victim.user)
        self.ending.apply(Target(cluster, self.namespace, *sites, self.victim, self.caller))
        self.later_login = Browser(way.site(way.cluster, self.namespace), self.victim.user)

    def check(self) -> None:
        site = self.way.destination(self.namespace)
        if self.later_login:
            assert not self.victim.is_logged_in(site), "the ended session is logged in"
            assert self.later_login.is_logged_in(site), "the later login has ended"
        else:
            assert self.victim.is_logged_in(site), "the session has not arrived"
        assert not self.caller or self.caller.is_logged_in(site), "the kept session has ended"
        assert self.bystander.is_logged_in(self.way.destination(self.way.shared_namespace)), "the bystander has ended"

    def attempt(self, step: Callable[["Cell"], None]) -> None:
        try:
            step(self)
        except AssertionError as error:
            self.failure = self.failure or error


Cells = dict[tuple[str, str], Cell]


def run_concurrently(step: Callable[[Cell], None], cells: Iterable[Cell]) -> None:
    with ThreadPoolExecutor(len(ENDINGS)) as pool:
        list(pool.map(lambda cell: cell.attempt(step), cells))


def run_cells(servers: Servers, name: str) -> Cells:
    way = WAYS[name](servers)
    keys = [(ending, order) for way_name, ending, order in TABLE if way_name == name]
    cells = {(ending, order): Cell(way, ENDINGS[ending], order == "ending_first") for ending, order in keys}
    try:
        way.copy()
        for ends_first in (True, False):
            run_concurrently(Cell.end, [cell for cell in cells.values() if cell.ends_first == ends_first])
            way.arrive()
            run_concurrently(Cell.check, cells.values())
    except AssertionError as error:
        for cell in cells.values():
            cell.failure = cell.failure or error
    return cells


@pytest.fixture(scope="module")
def servers(binaries: Path, directory: Path) -> Iterator[Servers]:
    tools.apt("redis-server")
    (directory / "node_modules").symlink_to(tools.npm(*node_package.EXPRESS, *node_package.CONNECT_REDIS))
    script = shutil.copy(Path(__file__).with_name("site.cjs"), node_package.install_package(directory / "site"))
    with ExitStack() as stack:
        config = "membership.partition_count = 16\n" + stack.enter_context(running_provider(directory))
        cluster = stack.enter_context(Cluster(binaries, directory / "running", eu=1)).up(config=config)
        cluster.cli("namespace", "key", "-o", str(directory / "backup.key"))
        rebuilt = stack.enter_context(Cluster(binaries, directory / "rebuilt", eu=1))
        rebuilt.data.mkdir(mode=0o700)
        shutil.copy(cluster.data / "cluster.key", rebuilt.data)
        rebuilt.up(config=config)
        redis = stack.enter_context(running_redis())
        port = reserve_ports()
        log = directory / "site.log"
        site = stack.enter_context(running("node", script, env={"PORT": port}, log=log))
        wait_for_server(site, log, lambda: is_open(port))
        yield Servers(port, redis.port, cluster, rebuilt, directory)


@pytest.fixture(scope="module")
def results(servers: Servers) -> Callable[[str], Cells]:
    return functools.cache(functools.partial(run_cells, servers))


@pytest.mark.parametrize(("way", "ending", "order"), TABLE)
def test_only_the_ended_session_stays_ended(results: Callable[[str], Cells], way: str, ending: str, order: str) -> None:
    if failure := results(way)[ending, order].failure:
        raise failure
