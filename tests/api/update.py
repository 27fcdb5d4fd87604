"""Rewrites tests/api/current from the source code. Usage: python -m tests.api.update"""

import sys

from . import records, rules
from .workspace import read_workspace


def main() -> None:
    workspace = read_workspace()
    problems = records.broken_promises(workspace)
    problems += rules.forbidden_additions(records.read_release(records.RELEASES[-1]), workspace)
    if problems:
        sys.exit("\n".join(["The listing was not updated:", *problems]))
    records.write_reviewed(workspace)


if __name__ == "__main__":
    main()
