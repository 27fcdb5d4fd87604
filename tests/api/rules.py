"""Decides which differences between two API listings are allowed."""

import re
from collections.abc import Iterator

from .listing import PATH, UNNAMEABLE, Api, Item, crate_of, resolve

# Protobuf messages, enums and services may grow. `buf breaking` checks them.
GENERATED_CRATE = "proto"
# Only these crates may gain stable items.
OPEN_CRATES = ("client", GENERATED_CRATE)
ADDED_TO_TYPE = "was added to an exhaustive type"
ADDED_TO_TRAIT = "was added to a trait without a default"


def breaks(released: Api, current: Api) -> dict[str, str]:
    """Returns what could stop a program for `released` from compiling, by the path that it had in that release."""
    return {path + suffix: problem for path in released for suffix, problem in item_breaks(path, released, current)}


def item_breaks(path: str, released: Api, current: Api) -> Iterator[tuple[str, str]]:
    old = released[path]
    if old.marker == "unstable":
        return
    new_path = resolve(current, path)

    def normalize(text: str) -> str:
        text = re.sub(rf"{UNNAMEABLE}::\w+", "_", re.sub(r"\bSelf\b(?!::)", new_path, text))
        return PATH.sub(lambda match: resolve(current, match[0]), text)

    if has_constructor(released, path) and new_path in current and is_type_alias(current, path):
        yield "", "became a type alias, which cannot be used as a constructor"
    if old.target:
        if new_path == resolve(current, old.target):
            return
        old = released.get(resolve(released, path), old)
    new = current.get(new_path)
    if new is None:
        yield "", "was removed"
        return

    new_parts = {"": new, **new.members}
    old_parts = {"": old, **old.members}
    for name, part in old_parts.items():
        if part.marker == "unstable":
            continue
        if name not in new_parts:
            if parent_of(name) in new_parts:
                yield name, "was removed"
        elif not is_compatible(normalize(part.declaration), normalize(new_parts[name].declaration)):
            yield name, f"changed from `{part.declaration}` to `{new_parts[name].declaration}`"
    new_impls = set(map(normalize, new.impls))
    if new.marker:
        # rustdoc does not report the auto traits of hidden types.
        new_impls |= {"Send", "Sync"}
    for impl in old.impls:
        if normalize(impl) not in new_impls:
            yield f" impl {impl}", "was removed"

    if crate_of(path) == GENERATED_CRATE:
        return
    for name, member in new.members.items():
        if name in old.members or parent_of(name) not in old_parts:
            continue
        is_data = "." in name or member.declaration.endswith(" variant")
        if is_data and old_parts[parent_of(name)].declaration.startswith("exhaustive "):
            yield name, ADDED_TO_TYPE
        elif member.declaration.startswith("required "):
            yield name, ADDED_TO_TRAIT


def parent_of(member: str) -> str:
    """Returns the variant that a field belongs to, or an empty string for a direct member of an item."""
    return member.rpartition(".")[0]


def is_type_alias(api: Api, path: str) -> bool:
    parent, _, name = path.rpartition("::")
    item = api.get(f"{resolve(api, parent)}::{name}")
    if item is None or item.target is None:
        return False
    return item.declaration.startswith("alias ") or is_type_alias(api, item.target)


def has_constructor(api: Api, path: str) -> bool:
    declaration = api.get(resolve(api, path), Item("")).declaration
    return declaration.startswith(("unit struct", "exhaustive tuple struct")) and not is_type_alias(api, path)


def is_compatible(old: str, new: str) -> bool:
    """Accepts an equal declaration, or one that only allows more."""
    if old.startswith(("struct", "non_exhaustive ")):
        shape = r"^((non_)?exhaustive |tuple |unit )+"
        return re.sub(shape, "", old) == re.sub(shape, "", new)
    return old in (new, f"required {new}") or new == f"const {old}"


def forbidden_additions(released: Api, current: Api) -> list[str]:
    """Returns the items since the last release that would be hard to take back or to extend."""
    problems = []
    for path, item in current.items():
        crate = crate_of(path)
        known = released.get(path)
        if crate in (path, GENERATED_CRATE, UNNAMEABLE) or is_internal(path):
            continue
        if crate in OPEN_CRATES:
            if not known and not item.marker and re.match(r"(exhaustive |tuple |unit )+struct", item.declaration):
                problems.append(f"{path} must be #[non_exhaustive]")
        elif not known or (known.marker == "unstable" and item.marker not in ("unstable", "deprecated")):
            problems.append(f"{path} must be private, or in {crate}::internal")
        elif item.marker != "unstable":
            members = released.get(resolve(released, path), known).members
            stable = {name for name, member in members.items() if member.marker != "unstable"}
            problems += [
                f'{path}{name} must be private, or #[doc(hidden)] and documented as "Unstable"'
                for name, member in item.members.items()
                if name not in stable and member.marker != "unstable"
            ]
    return problems


def is_internal(path: str) -> bool:
    return path.split("::")[1:2] == ["internal"]
