"""Reads the code blocks of the manual. Paths are relative to the repository root."""

import re
from collections.abc import Mapping

from tests.support import ROOT

# The address in the blocks that configure a framework's own Redis store.
EXAMPLE_REDIS_ADDRESS = ":PASSWORD@sojourn.eu.example:6379"
HEADING_OR_BLOCK = re.compile(r"^#+ ([^\n]*)|^```([^\n]*)\n(.*?)^```", re.DOTALL | re.MULTILINE)


def blocks(page: str, marker: str, heading: str | None = None) -> list[str]:
    """Returns the blocks whose opening fence matches the pattern `marker`. There must be at least one."""
    found = []
    current_heading = None
    for title, fence, code in HEADING_OR_BLOCK.findall((ROOT / page).read_text()):
        if title:
            current_heading = title
        elif re.fullmatch(marker, fence) and heading in (None, current_heading):
            found.append(code)
    assert found, f"{page} has no block `{marker}` under {heading or 'any heading'}"
    return found


def substitute(text: str, replacements: Mapping[str, object]) -> str:
    """Replaces in a single pass, so that no replacement is itself replaced."""
    return re.sub("|".join(map(re.escape, replacements)), lambda found: str(replacements[found[0]]), text)
