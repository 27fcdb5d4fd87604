"""Runs JavaScript against a cluster."""

import shutil
from pathlib import Path

from tests.support import tools
from tests.support.processes import Variables, run


def copy_scripts(source: Path, target: Path, *packages: str) -> Path:
    """Copies a directory's modules to where their imports of cluster.mjs and of these npm packages resolve."""
    for script in [*source.glob("*.m[jt]s"), Path(__file__).with_name("cluster.mjs")]:
        shutil.copy(script, target)
    if packages:
        (target / "node_modules").symlink_to(tools.npm(*packages))
    return target


def run_node_tests(script: Path, env: Variables) -> None:
    """Runs a node:test file, and prints its results."""
    output = run("node", "--test-reporter=spec", script, cwd=script.parent, env=env, timeout=300)
    results = output.split("ℹ tests ")[0]
    print(f"\n{results}", end="", flush=True)
    assert "✔" in results, "no test ran"
    assert "ℹ skipped 0" in output
