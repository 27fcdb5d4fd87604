"""Finds the import cycles between the files of a Rust crate.

A file depends on the file that defines an imported item, whichever modules re-export it. An import from an enclosing
module does not count, because that is how a submodule adds methods to its parent's types. Tests and the `compat` and
`internal` modules do not count either: they use the whole crate.
"""

import graphlib
import itertools
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

Module = tuple[str, ...]
Graph = dict[Module, dict[Module, set[str]]]

IGNORED_MODULES = {"tests", "testing", "harness", "compat", "internal"}
NOT_CODE = re.compile(r"(?ms)^#\[cfg\(test\)\]\s*mod \w+ \{.*?^\}|//[^\n]*|pub\(in [^)]*\)")
USE = re.compile(r"(?m)^\s*(pub(?:\([^)]*\))? )?use ([^;]*);")
INLINE_PATH = re.compile(r"\b(?:crate|super)(?:::\w+)+")


@dataclass
class Import:
    path: list[str]
    name: str
    is_reexport: bool


def expand(tree: str) -> Iterator[str]:
    """Yields the paths of a `use` tree, such as `a::b` and `a::c` for `a::{b, c}`."""
    prefix, brace, rest = tree.strip().partition("{")
    if not brace:
        yield from filter(None, [prefix])
        return
    depth = 0
    branch = ""
    for character in rest.removesuffix("}") + ",":
        if character == "," and depth == 0:
            yield from (prefix + path for path in expand(branch))
            branch = ""
        else:
            depth += (character == "{") - (character == "}")
            branch += character


def parse(source: str) -> list[Import]:
    code = NOT_CODE.sub("", source)
    imports = [Import(path.split("::"), "", False) for path in INLINE_PATH.findall(USE.sub("", code))]
    for visibility, tree in USE.findall(code):
        for text in expand(tree):
            path, _, alias = text.removesuffix("::self").partition(" as ")
            imports.append(Import(path.split("::"), alias or path.rpartition("::")[2], bool(visibility)))
    return imports


class Crate:
    def __init__(self, source_directory: Path):
        self.imports: dict[Module, list[Import]] = {}
        for file in sorted(source_directory.rglob("*.rs")):
            parts = file.relative_to(source_directory).with_suffix("").parts
            module = parts[:-1] if parts[-1] in ("mod", "lib") else parts
            if not IGNORED_MODULES & set(module):
                self.imports[module] = parse(file.read_text())

    def resolve(self, module: Module, path: list[str]) -> Module | None:
        """Returns the module that defines what `path` names inside `module`, unless another crate does."""
        for index, segment in enumerate(path):
            if segment == "crate":
                module = ()
            elif segment == "super":
                module = module[:-1]
            elif (*module, segment) in self.imports:
                module = (*module, segment)
            elif segment != "self":
                if index == 0 or segment in IGNORED_MODULES:
                    return None
                source = next((item for item in self.imports[module] if item.name == segment != "*"), None)
                return self.resolve(module, source.path) if source else module
        return module

    def graph(self) -> Graph:
        graph: Graph = {module: {} for module in self.imports}
        for module, imports in self.imports.items():
            for item in imports:
                target = self.resolve(module, item.path)
                if not item.is_reexport and target is not None and module[: len(target)] != target:
                    graph[module].setdefault(target, set()).add(item.path[-1])
        return graph


def cycles(source_directory: Path) -> list[str]:
    """Describes cycles until the remaining imports have none."""
    graph = Crate(source_directory).graph()
    found: list[str] = []
    while True:
        try:
            graphlib.TopologicalSorter(graph).prepare()
            return found
        except graphlib.CycleError as error:
            cycle = error.args[1][::-1]
        edges = list(itertools.pairwise(cycle))
        steps = (f" -({', '.join(sorted(graph[user][used]))})-> {'::'.join(used)}" for user, used in edges)
        found.append("::".join(cycle[0]) + "".join(steps))
        user, used = min(edges, key=lambda edge: len(graph[edge[0]][edge[1]]))
        del graph[user][used]


if __name__ == "__main__":
    for directory in sys.argv[1:]:
        for description in cycles(Path(directory)):
            print(f"{directory}: {description}")
