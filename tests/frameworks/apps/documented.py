"""The settings that the documentation tells users to write."""

from __future__ import annotations

import os
import runpy
import tempfile
from pathlib import Path
from typing import Any


def settings_for(port: str, **given: object) -> dict[str, Any]:
    """What they set for the node at a port, run from a file of their own, as users have them."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "settings.py"
        file.write_text(os.environ["SETTINGS"].replace("PORT", port))
        return runpy.run_path(str(file), init_globals=given)
