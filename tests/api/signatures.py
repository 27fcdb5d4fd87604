"""Renders the types and signatures of rustdoc's JSON as Rust, without the names of parameters and lifetimes."""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

Json = Any


def variant(value: Json) -> tuple[str, Json]:
    """Splits a serialized Rust enum into its tag and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angle_brackets(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


def lifetime(name: str) -> str:
    return name if name == "'static" else "'_"


@dataclass
class Signatures:
    name_of: Callable[[int], str]

    def type(self, value: Json) -> str:
        kind, inner = variant(value)
        match kind:
            case "primitive" | "generic":
                return str(inner)
            case "resolved_path":
                return self.path(inner)
            case "tuple":
                return self.parenthesized(inner)
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                static = "'static " if inner["lifetime"] == "'static" else ""
                return f"&{static}{'mut ' if inner['is_mutable'] else ''}{self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                return "dyn " + " + ".join(self.path(bound["trait"]) for bound in inner["traits"])
            case "function_pointer":
                return f"fn{self.parameters(inner['sig'])}"
            case "qualified_path":
                return f"{self.type(inner['self_type'])}::{inner['name']}"
        raise ValueError(f"unsupported kind of type: {kind}")

    def parenthesized(self, types: Iterable[Json]) -> str:
        return f"({', '.join(map(self.type, types))})"

    def returns(self, output: Json) -> str:
        return f" -> {self.type(output)}" if output else ""

    def path(self, path: Json) -> str:
        name = self.name_of(path["id"])
        if not path["args"]:
            return name
        kind, inner = variant(path["args"])
        if kind == "parenthesized":
            return name + self.parenthesized(inner["inputs"]) + self.returns(inner["output"])
        arguments = [self.argument(argument) for argument in inner["args"]]
        for constraint in inner["constraints"]:
            kind, binding = variant(constraint["binding"])
            value = f" = {self.argument(binding)}" if kind == "equality" else f": {self.bounds(binding)}"
            arguments.append(constraint["name"] + value)
        return name + angle_brackets(argument for argument in arguments if argument != "'_")

    def argument(self, argument: Json) -> str:
        kind, inner = variant(argument)
        if kind == "lifetime":
            return lifetime(inner)
        return self.type(inner) if kind == "type" else str(inner["expr"])

    def bounds(self, bounds: Json) -> str:
        parts = []
        for kind, inner in map(variant, bounds):
            if kind == "trait_bound":
                parts.append(("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"]))
            elif inner == "'static":
                parts.append(inner)
        return " + ".join(sorted(parts))

    def generics(self, generics: Json, *, lifetimes: bool = False) -> str:
        """Renders generic parameters, followed by the predicates of the `where` clause."""
        parts = []
        for parameter in generics["params"]:
            kind, inner = variant(parameter["kind"])
            if kind == "lifetime" and lifetimes:
                parts.append("'_")
            elif kind == "const":
                parts.append(f"const {parameter['name']}: {self.type(inner['type'])}")
            elif kind == "type" and not inner["is_synthetic"]:
                bounds = self.bounds(inner["bounds"])
                default = f" = {self.type(inner['default'])}" if inner["default"] else ""
                parts.append(parameter["name"] + (f": {bounds}" if bounds else "") + default)
        for kind, inner in map(variant, generics["where_predicates"]):
            if kind == "bound_predicate" and (bounds := self.bounds(inner["bounds"])):
                parts.append(f"{self.type(inner['type'])}: {bounds}")
        return angle_brackets(parts)

    def parameters(self, signature: Json) -> str:
        inputs = [
            self.type(value).replace("Self", "self") if name == "self" else self.type(value)
            for name, value in signature["inputs"]
        ]
        return f"({', '.join(inputs)}){self.returns(signature['output'])}"

    def function(self, function: Json) -> str:
        qualifiers = "".join(f"{word} " for word in ("const", "async", "unsafe") if function["header"][f"is_{word}"])
        text = f"{qualifiers}fn{self.generics(function['generics'])}{self.parameters(function['sig'])}"
        # Callers pass type parameters by position, so their names may change.
        names = [parameter["name"] for parameter in function["generics"]["params"] if "type" in parameter["kind"]]
        positions = {name: f"T{index}" for index, name in enumerate(names)}
        return re.sub(r"(?<!::)\b\w+\b(?! =)", lambda word: positions.get(word[0], word[0]), text)
