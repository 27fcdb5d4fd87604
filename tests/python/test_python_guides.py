"""Runs the played blocks of the Python and Django guides, each guide in an empty directory."""

import os
import re
import shutil
from pathlib import Path

import pytest

from tests.support import pages
from tests.support.processes import run

FIRST_SESSION_LINES_MAX = 10
TIMEOUT_S = 120


def played(page, language, cluster):
    # tests/frameworks plays the blocks about the Redis port.
    blocks = [block for block in pages.blocks(page, f"{language} played") if pages.EXAMPLE_REDIS_ADDRESS not in block]
    return [pages.substitute(block, cluster.documented_ports()) for block in blocks]


@pytest.fixture
def shell(python, cluster, tmp_path):
    """Runs a script after the guide's own commands that set the URL and the key."""
    (tmp_path / "sojourn-data").symlink_to(cluster.data)
    (setup,) = played("docs/guides/python.md", "sh", cluster)
    env = {name: None for name in os.environ if name.startswith("SOJOURN_")}
    env["PATH"] = f"{python.parent}:{os.environ['PATH']}"
    return lambda script: run("bash", "-euc", setup + script, cwd=tmp_path, env=env, timeout=TIMEOUT_S)


def test_first_session_is_short_and_matches_the_readme():
    first = pages.blocks("docs/guides/python.md", "python played")[0]
    assert len(first.splitlines()) <= FIRST_SESSION_LINES_MAX
    assert pages.blocks("client/python/README.md", "python played") == [first]


def test_python_guide_prints_what_its_comments_show(shell, cluster, tmp_path):
    first, *others = played("docs/guides/python.md", "python", cluster)
    for code in (first, "\n".join(others)):
        (tmp_path / "example.py").write_text(code)
        shown = re.findall(r"print\(.*\)  # (.*)", code)
        assert shown, "the example shows no output"
        assert shell("python example.py").splitlines() == shown


def test_django_guide_in_a_new_project(shell, cluster, tmp_path):
    *settings, views = played("docs/guides/django.md", "python", cluster)
    shell("django-admin startproject shop .")
    with (tmp_path / "shop/settings.py").open("a") as file:
        file.writelines(settings)
    (tmp_path / "shop/views.py").write_text(views)
    shutil.copy(Path(__file__).with_name("django_guide_tests.py"), tmp_path / "shop/tests.py")
    shell("python manage.py test")
