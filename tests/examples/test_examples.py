"""Runs the `played` blocks of the README and the guides as written, except for their ports."""

import itertools
import json
import re
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support import ROOT, pages, tools
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.processes import run
from tests.support.terminal import Terminal

PLAYED_BY = {
    "examples": ["README.md", "docs/guides/rust-web.md", "docs/guides/grpc.md"],
    "frameworks": ["docs/guides/flask.md", "docs/guides/php.md"],
    "go": ["docs/guides/go.md"],
    "typescript": ["docs/guides/node.md", "docs/guides/express.md"],
    "python": ["docs/guides/python.md", "docs/guides/django.md"],
    "http_api": ["docs/guides/http.md", "docs/guides/gateways.md", "docs/guides/global-logout.md"],
    "systemd": ["docs/deploy/systemd.md", "docs/deploy/forwarders.md"],
    "docker": ["docs/deploy/docker.md", "docs/deploy/forwarders.md"],
    "forward": ["docs/guides/postgresql.md", "docs/guides/webhooks.md", "docs/reference/events.md"],
    "client_failover": ["docs/guides/redis.md"],
}
# People are slower than replication. The cookies of Express and `tower-sessions` carry no causal token, so another
# region may show a session as it was a moment ago. The web layer need not wait.
CURL = """
curl() {
  case "$*" in
    *:8080/* | *:8081/* | *:8084/* | *:8085/*) timeout 60 sh -c 'until sojourn status --digests; do sleep 0.1; done' ;;
    *logout*) cp jar stolen ;;
  esac >status.log 2>&1
  command curl -fsS --retry 30 --retry-delay 1 --retry-connrefused "$@" | tee -a responses
}
"""


class Reader(Terminal):
    """Follows a page in a directory that looks like a checkout after a release build."""

    def __init__(self, cluster, directory):
        super().__init__(directory)
        self.directory = directory
        self.ports = {str(port): reserve_ports() for port in range(8080, 8086)} | cluster.documented_ports()
        (directory / "target").mkdir()
        (directory / "target/release").symlink_to(cluster.binaries)
        for path in (ROOT / "client", ROOT / "proto", cluster.data):
            (directory / path.name).symlink_to(path)
        shutil.copytree(ROOT / "examples", directory / "examples")
        self.play(pages.substitute(CURL, self.ports))

    def code(self, page, language="sh", heading=None):
        return pages.substitute("".join(pages.blocks(page, f"{language} played", heading)), self.ports)

    def responses(self):
        return (self.directory / "responses").read_text()

    def curl(self, port, path, *options):
        return run("curl", "-fsS", *options, f"localhost:{self.ports[str(port)]}{path}", cwd=self.directory)


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    tools.apt("curl")
    with Cluster(binaries, directory, eu=1, us=1) as cluster:
        # With links as slow as between continents, a browser is faster than replication.
        cluster.up("--wan", "40ms").settle()
        yield cluster


@pytest.fixture
def reader(cluster, tmp_path):
    with Reader(cluster, tmp_path) as reader:
        yield reader


@pytest.fixture(scope="module")
def rust_guide(cluster, tmp_path_factory):
    """A reader who has followed the Rust guide. Its applications are still running."""
    assert (cluster.binaries / "examples/shop").exists(), "build the examples: cargo build --workspace --examples"
    with Reader(cluster, tmp_path_factory.mktemp("rust")) as reader:
        reader.play(reader.code("docs/guides/rust-web.md"))
        yield reader


def test_a_suite_plays_each_marked_page():
    patterns = ["*.md", "docs/**/*.md", "deploy/*.md", "proto/*.md", "sim-tests/*.md"]
    files = [file for pattern in patterns for file in ROOT.glob(pattern)]
    marked = {
        str(it.relative_to(ROOT)) for it in files if re.search(r"^```[a-z]+ played", it.read_text(), re.MULTILINE)
    }
    assert marked == set(itertools.chain(*PLAYED_BY.values()))


def test_readme(reader):
    reader.play(reader.code("README.md"))
    created, end = json.JSONDecoder().raw_decode(reader.responses())
    assert created["sessionId"]
    assert reader.responses()[end:].splitlines() == [
        "logged in",
        "ada",
        "logged out",
        "nobody",
        "logged in",
        "nobody",
        "nobody",
    ]


def test_carts_and_logouts_cross_regions(rust_guide):
    responses = rust_guide.responses()
    assert '{"user":"ada","items":{"apple":3}}' in responses
    assert '{"user":"ada","items":{"apple":5}}' in responses
    assert responses.count('{"user":null,"items":{}}') == 2


def test_stolen_cookie_is_useless_after_the_logout(rust_guide):
    wait_until(
        "the cookie is rejected", lambda: '"user":null' in rust_guide.curl(8082, "/cart", "-b", "stolen"), timeout=30
    )


def test_logs_show_no_secret(rust_guide):
    cookies = re.findall(r"__Host-session\S*\t(\S+)", (rust_guide.directory / "stolen").read_text())
    assert cookies
    for secret in (*cookies, "dark"):
        assert secret not in rust_guide.errors()


@pytest.mark.parametrize(("eu", "us"), [(8080, 8081), (8082, 8083)], ids=["shop", "web"])
def test_none_of_a_hundred_fast_users_is_logged_out_between_regions(rust_guide, eu, us):
    def browse(user):
        jar = ["-c", user, "-b", user]
        rust_guide.curl(eu, "/login", *jar, "-d", f"user={user}")
        rust_guide.curl(eu, "/cart", *jar, "-d", "item=apple", "-d", "quantity=3")
        assert json.loads(rust_guide.curl(us, "/cart", *jar))["user"] == user
        rust_guide.curl(us, "/logout", *jar, "-X", "POST")

    with ThreadPoolExecutor(10) as pool:
        list(pool.map(browse, (f"user-{number}" for number in range(100))))


def test_grpc_guide(reader):
    run(sys.executable, "-m", "venv", reader.directory / "venv")
    reader.play("source venv/bin/activate")
    # The suite grpc_examples plays the sections for Go and Java.
    for heading in ("Python example", "Write a client"):
        reader.play(reader.code("docs/guides/grpc.md", heading=heading))
    (reader.directory / "example.py").write_text(reader.code("docs/guides/grpc.md", "python"))
    assert "apples" in reader.play("python example.py")
