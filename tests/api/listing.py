"""The text format of an API listing.

Each item has one line with its path and declaration, followed by its members, indented. Paths omit the `sojourn_`
prefix of crate names. An item with several paths is listed once, and the other paths refer to it: `use` for a
re-export, and `alias` for a type alias that only renames it.
"""

import re
from dataclasses import dataclass, field

# Stands in for the crate of a type that has no public path, but that a public function or field exposes.
UNNAMEABLE = "unnameable"
PATH = re.compile(r"\w+(?:::\w+)+")
INDENT = "    "
LINE = re.compile(r"(\S+) (.*?)(?: #(deprecated|hidden|unstable))?")


@dataclass
class Item:
    declaration: str
    # Why rustdoc omits the item: "deprecated", "unstable" or just "hidden". Empty for a documented item.
    marker: str = ""
    # Keyed by the suffix of the member's path: `.field`, `::method`, `::Variant` or `::Variant.field`.
    members: dict[str, "Item"] = field(default_factory=dict)
    impls: set[str] = field(default_factory=set)

    @property
    def target(self) -> str | None:
        """The path that this item is another name for."""
        kind, _, path = self.declaration.partition(" ")
        return path if kind in ("use", "alias") else None


Api = dict[str, Item]


def crate_of(path: str) -> str:
    return path.partition("::")[0]


def resolve(api: Api, path: str) -> str:
    """Follows re-exports and aliases, also of parent modules, to the path under which an item is listed."""
    parent, separator, name = path.rpartition("::")
    if parent:
        path = resolve(api, parent) + separator + name
    target = api[path].target if path in api else None
    return resolve(api, target) if target else path


def render(api: Api) -> str:
    def line(name: str, item: Item) -> str:
        return f"{name} {item.declaration}" + (f" #{item.marker}" if item.marker else "")

    lines = []
    for path, item in sorted(api.items()):
        lines.append(line(path, item))
        lines += [INDENT + line(name, member) for name, member in sorted(item.members.items())]
        if item.impls:
            lines.append(f"{INDENT}impl " + " | ".join(sorted(item.impls)))
    return "\n".join(lines) + "\n"


def parse(text: str) -> Api:
    api: Api = {}
    for line in text.splitlines():
        match = LINE.fullmatch(line.strip())
        if not match:
            raise ValueError(f"not a line of an API listing: {line!r}")
        name, declaration, marker = match.groups("")
        if not line.startswith(INDENT):
            owner = api[name] = Item(declaration, marker)
        elif name == "impl":
            owner.impls = set(declaration.split(" | "))
        else:
            owner.members[name] = Item(declaration, marker)
    return api
