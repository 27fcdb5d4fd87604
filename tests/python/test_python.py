"""Lints the Python package, and runs its tests and Django's against the installed wheel."""

import sys
from pathlib import Path

import pytest

from tests.python.package import DJANGO, PACKAGE, REQUIREMENTS, build_python, environment, run_package_tests
from tests.support import tools
from tests.support.certificates import create_server_certificate
from tests.support.cluster import Cluster
from tests.support.processes import run

# These need a separate cluster or environment, or are too slow for the gate.
SEPARATE = (
    "test_routing.py",
    "test_tls.py",
    "test_tracing.py",
    "test_django_upgrade.py",
    "test_django_switch_logouts.py",
    "test_django_races.py",
)
OPENTELEMETRY = (
    "opentelemetry-instrumentation-aiohttp-client==0.66b2",
    "opentelemetry-instrumentation-urllib3==0.66b2",
    "opentelemetry-sdk==1.45.2",
)
TESTS = sorted(file.name for file in PACKAGE.glob("tests/test_*.py") if file.name not in SEPARATE)


@pytest.mark.parametrize("command", ["check", "format --diff"])
def test_lint_ruff(command):
    run(sys.executable, "-m", "ruff", *command.split(), "--no-cache", PACKAGE)


def test_lint_mypy():
    options = ["--strict", "--python-executable", build_python(), "--cache-dir", tools.CACHE / "mypy/client"]
    run(sys.executable, "-m", "mypy", *options, "src", cwd=PACKAGE)


def test_tls(python, binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1, us=1) as cluster:
        run_package_tests(python, cluster.up(config="[http]\ntls = true\n"), "test_tls.py", tmp_path)


@pytest.mark.slow
def test_routing(python, binaries, tmp_path):
    (tmp_path / "shared").mkdir()
    shared = create_server_certificate(tmp_path / "shared", "DNS:localhost")
    config = f'[http]\ncert_file = "{shared.pem_file}"\nkey_file = "{shared.pem_file}"\n'
    with Cluster(binaries, tmp_path, eu=6) as cluster, Cluster(binaries, tmp_path / "other", eu=4) as other:
        other.up(config=config)
        variables = {
            "OPERATIONS_PORTS": ",".join(str(node.operations_port) for node in cluster.nodes),
            "SHARED_CERTIFICATE_URL": f"https://localhost:{other.nodes[0].api_port}",
            "SHARED_CERTIFICATE_CA": shared.ca_file,
            "SHARED_CERTIFICATE_API_KEY": other.api_key,
        }
        run_package_tests(python, cluster.up(), "test_routing.py", tmp_path, **variables)


def test_tracing(cluster, tmp_path):
    python = tools.venv(*REQUIREMENTS, *OPENTELEMETRY)
    run_package_tests(python, cluster, "test_tracing.py", tmp_path, PYTHONPATH=PACKAGE / "src")


def test_djangos_session_tests(python, cluster, tmp_path):
    suite = Path(__file__).with_name("django_suite.py")
    print(run(python, suite, tools.source_distribution(DJANGO) / "tests", cwd=tmp_path, env=environment(cluster)))


@pytest.mark.parametrize("name", TESTS)
def test_package(python, cluster, name, tmp_path):
    run_package_tests(python, cluster, name, tmp_path)
