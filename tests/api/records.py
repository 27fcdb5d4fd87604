"""Reads and writes the checked-in listings, and applies the exceptions to them."""

import lzma
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from . import listing, rules
from .listing import Api

HERE = Path(__file__).resolve().parent
RELEASES = ("087393f", "17293d7", "08c6f67b", "7983501e")


@dataclass
class AcceptedBreak:
    """An entry of exceptions.toml."""

    releases: list[str]
    reason: str
    replacement: str
    items: list[str] = field(default_factory=list)
    grown: list[str] = field(default_factory=list)


def read_reviewed() -> Api:
    return listing.parse("".join(path.read_text() for path in (HERE / "current").glob("*.txt")))


def write_reviewed(api: Api) -> None:
    for stale in (HERE / "current").glob("*.txt"):
        stale.unlink()
    for crate in set(map(listing.crate_of, api)):
        items = {path: item for path, item in api.items() if listing.crate_of(path) == crate}
        (HERE / "current" / f"{crate}.txt").write_text(listing.render(items))


def read_release(release: str) -> Api:
    return listing.parse(lzma.decompress((HERE / "released" / f"{release}.txt.xz").read_bytes()).decode())


def broken_promises(api: Api) -> list[str]:
    """Returns the breaks that no exception covers, and the exceptions that cover no break."""
    breaks = {
        (release, path): problem
        for release in RELEASES
        for path, problem in rules.breaks(read_release(release), api).items()
    }
    unused = []
    for entry in tomllib.loads((HERE / "exceptions.toml").read_text())["exception"]:
        exception = AcceptedBreak(**entry)
        for name in exception.items + exception.grown:
            covered = [
                (release, path)
                for (release, path), problem in breaks.items()
                if release in exception.releases
                and (path == name if name in exception.items else is_addition_to(name, path, problem))
            ]
            if not covered:
                unused.append(f"exceptions.toml lists {name}, which is not broken")
            for key in covered:
                del breaks[key]
    return [f"{path} {problem} (breaks {release})" for (release, path), problem in sorted(breaks.items())] + unused


def is_addition_to(owner: str, path: str, problem: str) -> bool:
    return problem in (rules.ADDED_TO_TYPE, rules.ADDED_TO_TRAIT) and path.startswith((f"{owner}.", f"{owner}::"))
