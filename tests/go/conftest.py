"""Builds and serves the Go application."""

import pytest

from tests.go.shops import SOURCE, Shop
from tests.support import tools
from tests.support.ports import is_open, reserve_ports
from tests.support.processes import run, running, wait_for_server


@pytest.fixture(scope="session")
def shop_binary(tmp_path_factory):
    tools.go()
    binary = tmp_path_factory.mktemp("go") / "shop"
    run("go", "build", "-buildvcs=false", "-o", binary, cwd=SOURCE)
    return binary


@pytest.fixture
def serve(shop_binary, stack, tmp_path):
    def start(store, redis_port, *, fresh_ids=False):
        port = reserve_ports()
        env = {
            "PORT": port,
            "REDIS_URL": f"redis://127.0.0.1:{redis_port}",
            "STORE": store,
            "FRESH_IDS": fresh_ids or None,
        }
        log = tmp_path / f"{store}-{port}.log"
        process = stack.enter_context(running(shop_binary, log=log, env=env))
        wait_for_server(process, log, lambda: is_open(port))
        return Shop(port)

    return start
