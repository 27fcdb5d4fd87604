"""Builds the API listing from rustdoc's JSON, following re-exports from one crate to another."""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from .listing import PATH, UNNAMEABLE, Api, Item, crate_of
from .signatures import Json, Signatures, variant

FORMAT_VERSIONS = (57,)
# Programs cannot name the first four on stable Rust. The others follow from private fields, and are not promised.
IGNORED_TRAITS = {
    "Freeze",
    "StructuralPartialEq",
    "TrivialClone",
    "UnsafeUnpin",
    "RefUnwindSafe",
    "UnwindSafe",
    "Unpin",
}
# Functions and macros may share their name with a module.
PATH_SUFFIXES = {"function": "()", "macro": "!"}


class UnknownFormatError(Exception):
    pass


class Ref(NamedTuple):
    """An item's ID, which is valid only within one crate's JSON."""

    crate: str
    id: int


def marker_of(item: Json) -> str:
    if {"other": "#[doc(hidden)]"} not in item["attrs"]:
        return ""
    if item["deprecation"]:
        return "deprecated"
    return "unstable" if "Unstable" in (item["docs"] or "") else "hidden"


def is_test_fixture(item: Json) -> bool:
    """Returns whether the item exists only with the `testing` feature, for the tests of our other crates."""
    return '"testing"' in str(item["attrs"])


def exhaustiveness(item: Json, has_private_parts: bool) -> str:
    if "non_exhaustive" in item["attrs"]:
        return "non_exhaustive "
    return "" if has_private_parts else "exhaustive "


class Extractor:
    def __init__(self, documents: dict[str, Json]) -> None:
        """Takes each crate's JSON by the crate's name in the listing."""
        for document in documents.values():
            if document["format_version"] not in FORMAT_VERSIONS:
                raise UnknownFormatError(
                    f"rustdoc wrote JSON format {document['format_version']}, but this check reads {FORMAT_VERSIONS}. "
                    "Set RUSTUP_TOOLCHAIN=1.95.0, or add the format to tests/api/extract.py if it yields the same listing."
                )
        self.documents = documents
        self.definitions = {
            (summary["kind"], *summary["path"]): Ref(crate, int(item_id))
            for crate, document in documents.items()
            for item_id, summary in document["paths"].items()
            if summary["crate_id"] == 0 and item_id in document["index"]
        }
        self.module_paths: dict[Ref, str] = {}
        self.unnameable: list[Ref] = []
        # Every public path of each item, with that path's marker.
        self.paths: dict[Ref, dict[str, str]] = defaultdict(dict)
        for crate, document in documents.items():
            root = Ref(crate, document["root"])
            self.paths[root][crate] = ""
            self.collect_paths(root, crate, "")
        # A module inside a private one is reachable only through its re-export.
        for ref, paths in list(self.paths.items()):
            module = self.item(ref) and self.item(ref)["inner"].get("module")
            if module and not module["is_crate"] and ref not in self.module_paths:
                path = self.module_paths[ref] = self.main_path(ref)
                self.collect_paths(ref, path, paths[path])

    def api(self) -> Api:
        api = {}
        for ref, paths in self.paths.items():
            main_path = self.main_path(ref)
            for path, marker in paths.items():
                api[path] = self.describe(ref) if path == main_path else Item(f"use {main_path}")
                api[path].marker = marker
        while self.unnameable:
            ref = self.unnameable.pop()
            path = f"{UNNAMEABLE}::{self.item(ref)['name']}"
            if path not in api and (described := self.describe(ref)).members:
                api[path] = described
        for crate, document in self.documents.items():
            for item in document["index"].values():
                impl = item["inner"].get("impl")
                if impl and impl["trait"] and not impl["blanket_impl"] and not impl["is_negative"]:
                    self.add_trait_impl(Ref(crate, item["id"]), api)
        return api

    def item(self, ref: Ref) -> Json:
        return self.documents[ref.crate]["index"].get(str(ref.id))

    def summary(self, ref: Ref) -> Json:
        return self.documents[ref.crate]["paths"].get(str(ref.id))

    def definition(self, ref: Ref) -> Ref:
        summary = self.summary(ref)
        return self.definitions.get((summary["kind"], *summary["path"]), ref) if summary else ref

    def children(self, parent: Ref, ids: list[int | None]) -> Iterator[tuple[Ref, Json]]:
        for ref in (Ref(parent.crate, item_id) for item_id in ids if item_id is not None):
            yield ref, self.item(ref)

    def collect_paths(self, module: Ref, prefix: str, inherited_marker: str) -> None:
        for child, item in self.children(module, self.item(module)["inner"]["module"]["items"]):
            kind, inner = variant(item["inner"])
            if is_test_fixture(item):
                continue
            marker = marker_of(item) or inherited_marker
            ref = self.definition(Ref(module.crate, inner["id"])) if kind == "use" else child
            if kind == "use" and inner["is_glob"]:
                self.collect_paths(ref, prefix, marker)
                continue
            path = f"{prefix}::{item['name'] or inner['name']}"
            if definition := self.item(ref):
                path += PATH_SUFFIXES.get(variant(definition["inner"])[0], "")
                marker = marker_of(definition) or marker
            self.paths[ref][path] = marker
            if kind == "module":
                self.module_paths[ref] = path
                self.collect_paths(ref, path, marker)

    def main_path(self, ref: Ref) -> str:
        """Prefers the shortest documented path in the crate that defines the item."""
        if self.item(ref) and (paths := self.paths.get(ref)):
            if ref in self.module_paths:
                return self.module_paths[ref]
            return min(paths, key=lambda path: (crate_of(path) != ref.crate, paths[path], path.count("::"), path))
        crate, *rest = self.summary(ref)["path"]
        if crate.startswith("sojourn_"):
            if self.item(ref):
                self.unnameable.append(ref)
            return f"{UNNAMEABLE}::{rest[-1]}"
        # The modules in between are often private, and change between versions of a dependency.
        if crate not in ("std", "core", "alloc"):
            return "::".join([crate, *rest[-1:]])
        is_ambiguous = rest[0] in ("io", "fmt") and rest[-1] in ("Error", "Result")
        return f"{rest[0]}::{rest[-1]}" if is_ambiguous else str(rest[-1])

    def signatures(self, crate: str) -> Signatures:
        return Signatures(lambda item_id: self.main_path(self.definition(Ref(crate, item_id))))

    def describe(self, ref: Ref) -> Item:
        item = self.item(ref)
        kind, inner = variant(item["inner"])
        described = Item(self.declaration(ref), marker_of(item))
        if kind in ("struct", "variant"):
            self.add_fields(ref, described)
        elif kind == "enum":
            for child, member in self.children(ref, inner["variants"]):
                case = self.describe(child)
                described.members[f"::{member['name']}"] = Item(case.declaration, case.marker)
                for name, field in case.members.items():
                    described.members[f"::{member['name']}{name}"] = Item(
                        field.declaration, field.marker or case.marker
                    )
        elif kind == "trait":
            self.add_trait_items(ref, described)
        if kind in ("struct", "enum"):
            self.add_methods(ref, described)
        return described

    def declaration(self, ref: Ref) -> str:
        item = self.item(ref)
        kind, inner = variant(item["inner"])
        signatures = self.signatures(ref.crate)
        match kind:
            case "module" | "macro" | "variant":
                return kind
            case "function":
                return signatures.function(inner)
            case "struct_field":
                return signatures.type(inner)
            case "constant" | "assoc_const":
                return f"const {signatures.type(inner['type'])}".replace("&'static ", "&")
            case "static":
                return f"static {signatures.type(inner['type'])}"
        generics = signatures.generics(inner["generics"], lifetimes=True)
        match kind:
            case "struct":
                return f"struct{generics}"
            case "enum":
                return f"{exhaustiveness(item, False)}enum{generics}"
            case "trait" | "assoc_type":
                bounds = signatures.bounds(inner["bounds"])
                keyword = "dyn trait" if inner.get("is_dyn_compatible") else kind.removeprefix("assoc_")
                return keyword + generics + (f": {bounds}" if bounds else "")
            case "type_alias":
                target = signatures.type(inner["type"])
                name = target.removesuffix(signatures.generics(inner["generics"]))
                is_rename = crate_of(name) in self.documents and "<" not in name
                return f"alias {name}" if is_rename else f"type{generics} = {target}"
        raise ValueError(f"unsupported kind of item: {kind}")

    def add_fields(self, ref: Ref, described: Item) -> None:
        item = self.item(ref)
        shape, content = variant(variant(item["inner"])[1]["kind"])
        if content is None:
            fields = []
            prefix = "non_exhaustive " if "non_exhaustive" in item["attrs"] else "unit "
        elif shape == "tuple":
            fields = content
            prefix = "" if None in fields else exhaustiveness(item, False) + "tuple "
        else:
            fields = content["fields"]
            prefix = exhaustiveness(item, content["has_stripped_fields"])
        described.declaration = prefix + described.declaration
        for child, field in self.children(ref, fields):
            described.members[f".{field['name']}"] = self.describe(child)

    def add_trait_items(self, ref: Ref, described: Item) -> None:
        for child, item in self.children(ref, self.item(ref)["inner"]["trait"]["items"]):
            kind, inner = variant(item["inner"])
            member = described.members[f"::{item['name']}"] = self.describe(child)
            if not inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]:
                member.declaration = f"required {member.declaration}"

    def add_methods(self, ref: Ref, described: Item) -> None:
        for _, block in self.children(ref, variant(self.item(ref)["inner"])[1]["impls"]):
            impl = block["inner"]["impl"]
            if not impl["trait"]:
                for child, item in self.children(ref, impl["items"]):
                    described.members[f"::{item['name']}"] = self.describe(child)

    def add_trait_impl(self, ref: Ref, api: Api) -> None:
        """Lists an impl under its type. If that type is not ours, under the first of our items that it mentions."""
        impl = self.item(ref)["inner"]["impl"]
        signatures = self.signatures(ref.crate)
        text = signatures.path(impl["trait"])
        implementer = signatures.type(impl["for"])
        if text in IGNORED_TRAITS or UNNAMEABLE in implementer + text:
            return
        owner = next((path for path in PATH.findall(f"{implementer} {text}") if path in api), None)
        if implementer.partition("<")[0] != owner:
            text += f" for {implementer}"
        for _, item in self.children(ref, impl["items"]):
            if item and (associated := item["inner"].get("assoc_type")):
                text += f", {item['name']} = {signatures.type(associated['type'])}"
        if owner:
            api[owner].impls.add(text)
