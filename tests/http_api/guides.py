"""The configuration that the guides to the HTTP port show."""

import re

from tests.support import ROOT

PAGES = [f"docs/guides/{name}.md" for name in ("http", "gateways", "global-logout")]


def toml_blocks():
    return [block for page in PAGES for block in re.findall(r"```toml\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)]


def node_config():
    return "".join(block for block in toml_blocks() if not block.startswith("[[grant]]"))


def grants():
    return "".join(block for block in toml_blocks() if block.startswith("[[grant]]"))
