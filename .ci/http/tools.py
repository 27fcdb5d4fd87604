"""Installs and runs the third-party software."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from checks import require
from proxies import TOOLS, apt_install, install_envoy, pip_install

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
DEBIAN = {"curl": "curl", "jq": "jq", "nginx": "nginx-light", "npm": "npm", "openssl": "openssl"}
CONDA = {"buf": "1.66.0", "grpcurl": "1.9.3", "traefik": "3.7.1"}
# Later releases of Connect, Protobuf-ES and oidc-provider need Node.js 22.
NPM = [
    "@biomejs/biome@2.6.11",
    "@bufbuild/protobuf@2.9.0",
    "@bufbuild/protoc-gen-es@2.9.0",
    "@connectrpc/connect@2.1.2",
    "@connectrpc/connect-node@2.1.2",
    "@seriousme/openapi-schema-validator@2.11.0",
    "ajv@8.21.0",
    "jose@6.3.1",
    "oidc-provider@8.8.1",
]
NODE_TEST_TIMEOUT_S = 300


def install_conda_tools():
    for name, version in CONDA.items():
        prefix = TOOLS / f"{name}-{version}"
        if not (prefix / "bin" / name).exists():
            create = ["micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "--channel", "conda-forge"]
            subprocess.run([*create, f"{name}={version}"], check=True)
        os.environ["PATH"] = f"{prefix / 'bin'}:{os.environ['PATH']}"


def install_npm_packages():
    prefix = TOOLS / "http-node"
    stamp = prefix / "installed"
    if not stamp.exists() or stamp.read_text().split() != NPM:
        npm = ["npm", "install", "--silent", "--no-save", "--no-audit", "--no-fund", "--prefix", prefix]
        subprocess.run([*npm, *NPM], check=True)
        stamp.write_text("\n".join(NPM))
    return prefix / "node_modules"


def install(scripts):
    """Installs what is missing. Copies the JavaScript files to `scripts`, where their imports resolve."""
    apt_install(DEBIAN)
    install_envoy()
    (ruff_version,) = re.findall(r"^ruff==(.+)", (ROOT / ".ci/requirements.txt").read_text(), re.MULTILINE)
    pip_install("ruff", ruff_version, "bin/ruff")
    install_conda_tools()
    scripts.mkdir()
    (scripts / "node_modules").symlink_to(install_npm_packages())
    (scripts / "proto").symlink_to(ROOT / "proto")
    for script in HERE.glob("*.mjs"):
        shutil.copy(script, scripts)
    return scripts


def lint(scripts):
    """Checks this directory's files with the linters and formatters. Symbolic links are checked where they point."""
    python = [HERE / "run", HERE.parent / "proxies.py", *(file for file in HERE.glob("*.py") if not file.is_symlink())]
    biome = [scripts / "node_modules/.bin/biome", "check", "--error-on-warnings", "--indent-style=space"]
    for command in [
        ["ruff", "check", "--no-cache", *python],
        ["ruff", "format", "--no-cache", "--diff", "--line-length=120", *python],
        [*biome, "--line-width=120", *HERE.glob("*.mjs")],
    ]:
        done = subprocess.run(command, cwd=HERE, capture_output=True, text=True, check=False)
        require(done.returncode == 0, f"\n{done.stdout}{done.stderr}")


def node_test(script, environment):
    """Runs a file of Node.js tests, and returns whether they passed. If so, prints only their names."""
    command = ["node", "--test-reporter=spec", script]
    done = subprocess.run(
        command, cwd=script.parent, env=environment, capture_output=True, timeout=NODE_TEST_TIMEOUT_S, check=False
    )
    for line in (done.stderr + done.stdout).decode().splitlines():
        if done.returncode or line.startswith("✔"):
            print(f"     {line}", flush=True)
    return done.returncode == 0
