"""The Node.js package on Bun, and under the fake timers that Jest and Vitest use."""

from pathlib import Path

import pytest

from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.node_package import install_package
from tests.support.nodejs import copy_scripts
from tests.support.polling import DEADLINE_S
from tests.support.ports import reserve_ports
from tests.support.processes import run


@pytest.fixture(scope="module")
def application(directory: Path) -> Path:
    return copy_scripts(Path(__file__).parent, install_package(directory))


def run_client(application: Path, cluster: Cluster, *runtime: object) -> None:
    env = {**cluster.environment(), "CLOSED_URL": f"http://127.0.0.1:{reserve_ports()}", "DO_NOT_TRACK": 1}
    assert run(*runtime, "runtime_client.mjs", cwd=application, env=env, timeout=DEADLINE_S) == "done\n"


@pytest.mark.parametrize("config", ["", "[http]\ntls = true\n"], ids=["http", "https"])
def test_bun(application: Path, binaries: Path, tmp_path: Path, config: str) -> None:
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        run_client(application, cluster.up(config=config), tools.npm("bun@1.3.14") / ".bin/bun", "--no-install")


def test_fake_timers(application: Path, cluster: Cluster) -> None:
    library = tools.npm("@sinonjs/fake-timers@15.5.0") / "@sinonjs/fake-timers"
    setup = application / "fake-timers.cjs"
    # Node's own sockets need `nextTick`. Jest fakes only a copy of it, and Vitest leaves it alone.
    setup.write_text(f'require("{library}").install({{ now: Date.now(), toNotFake: ["nextTick"] }});')
    run_client(application, cluster, "node", "--require", setup)
