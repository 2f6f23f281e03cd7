"""Prints the types, bounds and signatures of rustdoc's JSON in the syntax of Rust."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from workspace import Json


def tagged(value: Json) -> tuple[str, Json]:
    """The variant of an enum in rustdoc's JSON, and its data."""
    if isinstance(value, str):
        return value, None
    [(tag, data)] = value.items()
    return tag, data


def angled(parts: Iterable[str]) -> str:
    """`<A, B>`, or nothing for an empty list."""
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


@dataclass(frozen=True)
class Syntax:
    """Omits what callers cannot observe: argument names, and the order and place of bounds."""

    name_of: Callable[[int], str]
    self_type: str = "Self"

    def type(self, value: Json) -> str:
        tag, data = tagged(value)
        match tag:
            case "resolved_path":
                text = self.path(data)
                return "Self" if text == self.self_type else text
            case "generic" | "primitive":
                return str(data)
            case "tuple":
                return f"({self._types(data)})"
            case "slice":
                return f"[{self.type(data)}]"
            case "array":
                return f"[{self.type(data['type'])}; {data['len']}]"
            case "borrowed_ref" | "raw_pointer":
                sign = "&" if tag == "borrowed_ref" else "*"
                lifetime = f"{data['lifetime']} " if data.get("lifetime") else ""
                mutable = "mut " if data["is_mutable"] else ""
                return f"{sign}{lifetime}{mutable}{self.type(data['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(data)}"
            case "dyn_trait":
                parts = sorted(self.path(bound["trait"]) for bound in data["traits"])
                return "dyn " + " + ".join(filter(None, [*parts, data["lifetime"]]))
            case "function_pointer":
                return f"fn{self._signature(data['sig'])}"
            case "qualified_path":
                owner = self.type(data["self_type"])
                return f"{owner}::{data['name']}{self._arguments(data['args'])}"
        raise ValueError(f"unknown kind of type in rustdoc's JSON: {tag}")

    def path(self, path: Json) -> str:
        return self.name_of(path["id"]) + self._arguments(path["args"])

    def bounds(self, bounds: Json) -> str:
        return " + ".join(sorted(map(self._bound, bounds)))

    def generics(self, generics: Json) -> str:
        """The parameters, followed by all bounds: `<T, U; T: Clone, T: Send>`."""
        parameters = []
        bounds: set[str] = set()
        for parameter in generics["params"]:
            name = parameter["name"]
            tag, data = tagged(parameter["kind"])
            if tag == "lifetime":
                parameters.append(name)
                bounds.update(f"{name}: {other}" for other in data["outlives"])
            elif tag == "const":
                default = f" = {data['default']}" if data["default"] else ""
                parameters.append(f"const {name}: {self.type(data['type'])}{default}")
            elif not data["is_synthetic"]:
                default = f" = {self.type(data['default'])}" if data["default"] else ""
                parameters.append(name + default)
                bounds.update(f"{name}: {self._bound(bound)}" for bound in data["bounds"])
        for predicate in generics["where_predicates"]:
            tag, data = tagged(predicate)
            if tag == "lifetime_predicate":
                bounds.update(f"{data['lifetime']}: {other}" for other in data["outlives"])
            else:
                name = self.type(data["type"])
                bounds.update(f"{name}: {self._bound(bound)}" for bound in data["bounds"])
        if bounds:
            return f"<{', '.join(parameters)}; {', '.join(sorted(bounds))}>"
        return angled(parameters)

    def function(self, name: str, function: Json) -> str:
        words = [word for word in ("async", "unsafe") if function["header"][f"is_{word}"]]
        head = " ".join([*words, "fn", name])
        return head + self.generics(function["generics"]) + self._signature(function["sig"])

    def _signature(self, signature: Json) -> str:
        inputs = [
            ("self: " if name == "self" else "") + self.type(value)
            for name, value in signature["inputs"]
        ]
        return f"({', '.join(inputs)}){self._result(signature['output'])}"

    def _result(self, output: Json) -> str:
        return f" -> {self.type(output)}" if output else ""

    def _types(self, types: Json) -> str:
        return ", ".join(map(self.type, types))

    def _bound(self, bound: Json) -> str:
        tag, data = tagged(bound)
        if tag == "trait_bound":
            return ("?" if data["modifier"] == "maybe" else "") + self.path(data["trait"])
        if tag == "use":
            return f"use<{', '.join(tagged(captured)[1] for captured in data)}>"
        return str(data)

    def _arguments(self, arguments: Json) -> str:
        if arguments is None:
            return ""
        tag, data = tagged(arguments)
        if tag == "parenthesized":
            return f"({self._types(data['inputs'])}){self._result(data['output'])}"
        parts = [self._term(term) for term in data["args"] if term != {"lifetime": "'_"}]
        for constraint in data["constraints"]:
            tag, value = tagged(constraint["binding"])
            text = f" = {self._term(value)}" if tag == "equality" else f": {self.bounds(value)}"
            parts.append(constraint["name"] + text)
        return angled(parts)

    def _term(self, term: Json) -> str:
        tag, data = tagged(term)
        if tag == "type":
            return self.type(data)
        return str(data if tag == "lifetime" else data["expr"])
