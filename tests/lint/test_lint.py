"""Lints everything that is not Rust. The client packages are linted by their own suites."""

import re
import sys

import pytest

from tests.support import ROOT, tools
from tests.support.processes import run

SCRIPT_DIRECTORIES = (".ci", "deploy", "docs/site", "tests")


def files(suffix, *directories, interpreter=None):
    """Finds files by the pattern of their suffix or of their shebang line. Files that Git ignores are left out."""

    def matches(path):
        if path.is_symlink() or not path.is_file():
            return False
        if path.suffix or not interpreter:
            return re.fullmatch(suffix, path.suffix[1:])
        return re.match(rf"#!.*\b{interpreter}\b", path.read_text(errors="replace"))

    names = run("git", "ls-files", "--cached", "--others", "--exclude-standard", *directories, cwd=ROOT).splitlines()
    found = [name for name in names if matches(ROOT / name)]
    assert found
    return found


def python_files(*directories):
    return files("py", *directories, interpreter="python3")


def ruff(*arguments):
    run(sys.executable, "-m", "ruff", *arguments, "--no-cache", cwd=ROOT)


def mypy(cache_name, *arguments):
    options = ["--scripts-are-modules", "--cache-dir", tools.CACHE / "mypy" / cache_name]
    run(sys.executable, "-m", "mypy", *options, *arguments, cwd=ROOT)


def test_lint_shellcheck():
    run("shellcheck", *files("sh", *SCRIPT_DIRECTORIES, interpreter="(ba)?sh"), cwd=ROOT)


def test_lint_actionlint():
    tools.conda("actionlint=1.7.12")
    run("actionlint", *files("ya?ml", ".github/workflows"), cwd=ROOT)


def test_lint_ruff():
    ruff("check", *python_files(*SCRIPT_DIRECTORIES))


def test_lint_ruff_format():
    ruff("format", "--diff", "--line-length=120", *python_files(".ci", "tests"))


def test_lint_mypy_drills():
    mypy("drills", "--strict", *python_files("deploy"))


@pytest.mark.parametrize(
    ("name", "flags", "directories"),
    [("strict", ["--strict"], [".ci", "tests/support", "tests/api", ":!tests/api/test_*"]), ("suites", [], ["tests"])],
    ids=["strict", "suites"],
)
def test_lint_mypy(name, flags, directories):
    # The frameworks are not installed in this environment, and gRPC has no type information.
    imports = ["--explicit-package-bases", "--ignore-missing-imports", "--disable-error-code=import-untyped"]
    mypy(name, *flags, *imports, *python_files(*directories))


def test_lint_biome():
    scripts = files("[cm]?js", *SCRIPT_DIRECTORIES, "examples", "node/src/console/page")
    run(tools.biome(), "lint", "--error-on-warnings", *scripts, cwd=ROOT)


def test_lint_biome_format():
    options = ["--error-on-warnings", "--indent-style=space", "--line-width=120"]
    run(tools.biome(), "check", *options, *files("mjs", "tests"), cwd=ROOT)


def test_lint_phpcs():
    run("phpcs", "--standard=PSR12", "--exclude=PSR1.Files.SideEffects", *files("php", *SCRIPT_DIRECTORIES), cwd=ROOT)


def test_lint_gofmt():
    # `go vet` compiles the dependencies, so the suites that build the code run it.
    tools.go()
    assert run("gofmt", "-d", *files("go", "examples", "tests"), cwd=ROOT) == ""


def test_lint_checkstyle():
    tools.apt("checkstyle")
    # That suite's file is a template, whose imports serve the code of a guide.
    sources = files("java", "examples", "tests", ":!tests/client_failover")
    run("checkstyle", "-c", "tests/lint/checkstyle.xml", *sources, cwd=ROOT)
