"""The Python package as sites use it: installed from Git, upgraded, and with django-allauth on PostgreSQL."""

from pathlib import Path

import pytest

from tests.python.package import PACKAGE, PREVIOUS_REQUIREMENTS, REQUIREMENTS, environment, run_package_tests
from tests.support import ROOT, pages, tools
from tests.support.cluster import Cluster
from tests.support.databases import running_postgres
from tests.support.processes import run

# The length of the session keys that each release creates.
KEY_LENGTHS = {"08c6f67b": 43, "7983501e": 23}
MIDDLEWARE = {
    "django.contrib.sessions.backends.db": "django.contrib.sessions.middleware.SessionMiddleware",
    "sojourn.django": "sojourn.django.SessionMiddleware",
}


@pytest.fixture(scope="module", params=KEY_LENGTHS)
def release(request):
    return request.param


@pytest.fixture(scope="module")
def previous_package(python, release, directory):
    """The variables that describe an earlier release of the package to its upgrade tests."""
    if not run("git", "rev-parse", "--quiet", "--verify", release, cwd=ROOT, status=None):
        pytest.skip(f"this clone lacks commit {release}")
    tools.pip(python, "install", "--no-compile", *PREVIOUS_REQUIREMENTS)
    archive = directory / f"{release}.zip"
    run("git", "archive", "--output", archive, f"{release}:client/python/src", cwd=ROOT)
    return {"PREVIOUS_PACKAGE": archive, "PREVIOUS_KEY_LENGTH": KEY_LENGTHS[release]}


def test_first_example_after_an_install_from_a_git_url(cluster, tmp_path):
    python = tools.create_venv(tmp_path / "venv")
    tools.pip(python, "install", "--no-compile", f"git+{ROOT.as_uri()}#subdirectory=client/python")
    (example,) = pages.blocks("client/python/README.md", "python played")
    assert run(python, "-c", example, cwd=tmp_path, env=environment(cluster)) == "{'theme': 'dark'}\n"


def test_package_upgrade(python, cluster, previous_package, tmp_path):
    variables = previous_package | {"RENEWED_KEY_LENGTH": 40}
    run_package_tests(python, cluster, "test_django_upgrade.py", tmp_path, **variables)


def test_package_upgrade_before_the_nodes(python, release, previous_package, request, tmp_path):
    is_legacy = release == "08c6f67b"
    binaries = request.getfixturevalue("legacy_binaries" if is_legacy else "old_binaries")
    variables = previous_package | {"RENEWED_KEY_LENGTH": 66 if is_legacy else 40}
    with Cluster(binaries, tmp_path, eu=1, us=1) as cluster:
        run_package_tests(python, cluster.up(), "test_django_upgrade.py", tmp_path, **variables)


@pytest.mark.parametrize("engine", MIDDLEWARE)
def test_allauth_user_sessions_on_postgresql(cluster, engine):
    python = tools.venv(*REQUIREMENTS, "django-allauth==65.23.4", "psycopg[binary]==3.3.11")
    env = {**environment(cluster), "PYTHONPATH": PACKAGE / "src"}
    with running_postgres() as port:
        run(python, Path(__file__).with_name("allauth_site.py"), engine, MIDDLEWARE[engine], port, env=env)


@pytest.mark.parametrize(("selection", "seeds"), [("view_programs", 300), ("copied_cookie", 120)])
def test_more_seeds_of_the_differential_test(python, cluster, tmp_path, selection, seeds):
    variables = {"PYTEST_ADDOPTS": f"-k {selection}", "DIFFERENTIAL_SEEDS": seeds}
    run_package_tests(python, cluster, "test_django_differential.py", tmp_path, **variables)


def test_logouts_during_a_switch(python, cluster, tmp_path):
    run_package_tests(python, cluster, "test_django_switch_logouts.py", tmp_path)


@pytest.mark.parametrize("phase", ["control", "native", "before", "not (control or native or before)"])
def test_races_with_a_key_change(python, cluster, tmp_path, phase):
    run_package_tests(python, cluster, "test_django_races.py", tmp_path, PYTEST_ADDOPTS=f"-k '{phase}'")
