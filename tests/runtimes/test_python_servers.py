"""The Python package in the workers of real servers, with latency between them and the node."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.python.package import PACKAGE, REQUIREMENTS
from tests.support import tools
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.ports import is_open, reserve_ports
from tests.support.processes import running, wait_for_server
from tests.support.wan import Wan
from tests.support.web import fetch

PACKAGES = ("gevent==26.9.0", "gunicorn==27.0.1", "pyuwsgi==2.0.31", "uvicorn==0.58.0")
GUNICORN = "gunicorn forking_site:wsgi --preload --workers 4 --bind 127.0.0.1:{port}"
SERVERS = {
    "uwsgi": "pyuwsgi --module forking_site:wsgi --master --processes 4 --die-on-term --http-socket 127.0.0.1:{port}",
    "gunicorn-sync": GUNICORN,
    "gunicorn-threads": f"{GUNICORN} --threads 4",
    "gunicorn-gevent": f"{GUNICORN} --worker-class gevent",
    "uvicorn": "uvicorn forking_site:asgi --workers 4 --lifespan off --port {port}",
}
USERS = [f"user{number}" for number in range(20)]
REQUESTS = 5_000


@pytest.mark.parametrize("server", SERVERS)
def test_every_request_gets_its_own_session(cluster: Cluster, stack: ExitStack, tmp_path: Path, server: str) -> None:
    sessions = {
        user: cluster.call("eu", "Create", changes={"setAuth": {"principal": user, "level": 1}}) for user in USERS
    }
    network = stack.enter_context(closing(Wan(one_way_seconds=0.005)))
    env = {
        # A host name also tests the resolver's threads.
        "SOJOURN_URL": f"http://localhost:{network.route(cluster.nodes[0].api_port)}",
        "SOJOURN_API_KEY": cluster.api_key,
        "SOJOURN_NAMESPACE": NAMESPACE,
        "PYTHONPATH": f"{PACKAGE / 'src'}:{Path(__file__).parent}",
    }
    port = reserve_ports()
    name, *options = SERVERS[server].format(port=port).split()
    program = tools.venv(*REQUIREMENTS, *PACKAGES).with_name(name)
    log = tmp_path / "server.log"
    process = stack.enter_context(running(program, *options, env=env, log=log, cwd=tmp_path))
    wait_for_server(process, log, lambda: is_open(port))

    def visit(user: str) -> str:
        response = fetch(port, f"/?{sessions[user]['sessionId']}")
        assert response.status == 200, log.read_text()[-2_000:]
        return "own" if response.body.decode() == user else "foreign"

    with ThreadPoolExecutor(len(USERS)) as pool:
        assert Counter(pool.map(visit, USERS * (REQUESTS // len(USERS)))) == {"own": REQUESTS}
