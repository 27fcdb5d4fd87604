"""Runs the commands that the guides and `sojourn up` show to users."""

import json
import re
import subprocess

from checks import expect, require
from tools import ROOT

PAGES = ["http.md", "gateways.md", "oidc-logout.md"]
TIMEOUT_S = 120
# A played block, and the output that the page shows directly below it.
EXAMPLE = re.compile(r"^```sh played\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.DOTALL | re.MULTILINE)
SEPARATOR = "-- end of block --"


def read(page):
    return (ROOT / "docs/guides" / page).read_text()


def toml_blocks():
    return [block for page in PAGES for block in re.findall(r"```toml\n(.*?)```", read(page), re.DOTALL)]


def node_config():
    return "".join(block for block in toml_blocks() if not block.startswith("[[grant]]"))


def grants():
    return "".join(block for block in toml_blocks() if block.startswith("[[grant]]"))


def shell(script, directory):
    command = ["bash", "-euo", "pipefail", "-c", script]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    require(done.returncode == 0, f"exit code {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def run_printed_curl_line(cluster):
    (line,) = re.findall(r"\bcurl .*", cluster.log.read_text().replace("\\\n", ""))
    response = json.loads(shell(line, cluster.directory))
    expect(len(response.get("sessionId", "")), 43, f"length of the session ID ({response.get('reason')})")


def matches(shown, actual):
    """Compares output with a page, where `...` stands for any text within a line."""
    pattern = ".*".join(re.escape(part) for part in shown.strip().split("..."))
    return re.fullmatch(pattern, actual.strip()) is not None


def play(page, cluster):
    """Runs a page's blocks in one shell, and compares their output with the page."""
    examples = EXAMPLE.findall(read(page))
    require(examples, "the page has no played block")
    script = f"echo '{SEPARATOR}'\n".join(commands for commands, _ in examples)
    ports = {":7301": f":{cluster.ports['eu']}", ":7304": f":{cluster.ports['us']}"}
    script = re.sub("|".join(ports), lambda found: ports[found[0]], script)
    outputs = shell(script, cluster.directory).split(SEPARATOR)
    for (commands, shown), actual in zip(examples, outputs, strict=True):
        require(matches(shown, actual), f"the page shows other output for\n{commands}which printed\n{actual}")
    return f"the output of {len(examples)} block(s) matches the page"
