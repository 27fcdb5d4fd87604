"""Runs the played blocks of the Python and Django guides, each guide in an empty directory."""

import os
import re
import shutil
import subprocess

from checks import expect, require
from install import HERE, PACKAGE, ROOT

FIRST_SESSION_LINES_MAX = 10
TIMEOUT_S = 120


def blocks(page, language, cluster):
    text = page.read_text()
    text = text.replace(":7301", f":{cluster.ports['eu']}").replace(":7304", f":{cluster.ports['us']}")
    return re.findall(rf"^```{language} played\n(.*?)^```", text, re.DOTALL | re.MULTILINE)


def empty_directory(name, cluster):
    directory = cluster.directory / name
    directory.mkdir()
    (directory / "sojourn-data").symlink_to(cluster.data)
    return directory


def shell(script, directory, cluster):
    """Runs a script after the guide's own commands that set the URL and the key."""
    (setup,) = blocks(ROOT / "docs/guides/python.md", "sh", cluster)
    command = ["bash", "-euc", setup + script]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SOJOURN_")}
    done = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    require(done.returncode == 0, f"exit code {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def run_python(code, directory, cluster):
    """Compares the output with the comments after the calls of `print`."""
    (directory / "example.py").write_text(code)
    shown = re.findall(r"print\(.*\)  # (.*)", code)
    require(shown, "the example shows no output")
    expect(shell("python example.py", directory, cluster).splitlines(), shown, "output")


def play_python(cluster):
    directory = empty_directory("python-guide", cluster)
    first, *others = blocks(ROOT / "docs/guides/python.md", "python", cluster)
    lines = len(first.splitlines())
    require(lines <= FIRST_SESSION_LINES_MAX, f"the first session takes {lines} lines")
    expect(blocks(PACKAGE / "README.md", "python", cluster), [first], "the example in the package's README")
    run_python(first, directory, cluster)
    run_python("\n".join(others), directory, cluster)
    return f"a first session in {lines} lines, and {len(others)} more blocks"


def play_django(cluster):
    directory = empty_directory("django-guide", cluster)
    *settings, views = blocks(ROOT / "docs/guides/django.md", "python", cluster)
    shell("django-admin startproject shop .", directory, cluster)
    with (directory / "shop/settings.py").open("a") as file:
        file.writelines(settings)
    (directory / "shop/views.py").write_text(views)
    shutil.copy(HERE / "django_guide_tests.py", directory / "shop/tests.py")
    shell("python manage.py test", directory, cluster)
    return f"{len(settings) + 1} blocks in a new project"
