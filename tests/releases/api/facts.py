"""Describes each public item by facts: lines of text on which a program may rely."""

from collections.abc import Container, Iterator
from dataclasses import replace

from exports import Exports, key_of
from listing import EXHAUSTIVE, IMPLEMENTS, REQUIRES, Listing
from syntax import Syntax, tagged
from workspace import Json

# Stable Rust cannot name these traits.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


def describe(documents: list[Json], known: Container[str] = ()) -> Listing:
    """The API of some crates. An item with several paths is listed under one from `known`."""
    exports = Exports(documents, known)
    listing: Listing = {}
    for key, paths in exports.paths.items():
        if key[0] == "module":
            for path in paths:
                listing.setdefault(path, set()).add("module")
            continue
        name = exports.name(key)
        facts = listing.setdefault(name, set())
        facts.update(f"also {path}" for path in paths - {name})
        if key in exports.definitions:
            document, item = exports.definitions[key]
            facts.update(Crate(document, exports).facts(item))
        else:
            facts.add(f"use {'::'.join(key[1])}")
    return listing


def member_facts(syntax: Syntax, item: Json, name: str) -> Iterator[str]:
    """The facts of a function, a constant or a type alias, be it free or associated."""
    tag, data = tagged(item["inner"])
    match tag:
        case "function":
            yield syntax.function(name, data)
            if data["header"]["is_const"]:
                yield f"const fn {name}"
        case "constant" | "assoc_const":
            yield f"const {name}: {syntax.type(data['type'])}"
        case "static":
            yield f"static {name}: {syntax.type(data['type'])}"
        case "type_alias" | "assoc_type":
            bounds = f": {syntax.bounds(data['bounds'])}" if data.get("bounds") else ""
            value = f" = {syntax.type(data['type'])}" if data["type"] else ""
            yield f"type {name}{syntax.generics(data['generics'])}{bounds}{value}"
        case "macro" | "variant":
            yield tag
        case _:
            raise ValueError(f"unknown kind of item in rustdoc's JSON: {tag}")


class Crate:
    """The items of one document."""

    def __init__(self, document: Json, exports: Exports) -> None:
        self._index = document["index"]
        self._syntax = Syntax(lambda item_id: exports.name(key_of(document, item_id)))

    def facts(self, item: Json) -> Iterator[str]:
        tag, data = tagged(item["inner"])
        if tag in ("struct", "enum"):
            yield tag + self._syntax.generics(data["generics"])
            yield from self._fields(item) if tag == "struct" else self._variants(item)
            for block in self._items(data["impls"]):
                yield from self._implementation(block["inner"]["impl"], item)
        elif tag == "trait":
            yield from self._trait(data)
            for block in self._items(data["implementations"]):
                yield from self._implementation(block["inner"]["impl"], item)
        else:
            yield from member_facts(self._syntax, item, "_")

    def _items(self, ids: Json) -> list[Json]:
        return [self._index[str(item_id)] for item_id in ids if item_id is not None]

    def _shape(self, item: Json) -> tuple[list[str], str | None]:
        """The public fields of a struct or a variant, and its form if programs can construct it."""
        tag, data = tagged(tagged(item["inner"])[1]["kind"])
        if data is None:
            ids, is_complete, form = [], True, ""
        elif tag == "tuple":
            ids, is_complete, form = data, None not in data, "({})"
        else:
            ids, is_complete, form = data["fields"], not data["has_stripped_fields"], " {{ {} }}"
        fields = sorted(
            f"{field['name']}: {self._syntax.type(field['inner']['struct_field'])}"
            for field in self._items(ids)
        )
        return fields, form if is_complete and "non_exhaustive" not in item["attrs"] else None

    def _fields(self, struct: Json) -> Iterator[str]:
        fields, form = self._shape(struct)
        yield from (f"field {field}" for field in fields)
        if form is not None:
            yield EXHAUSTIVE + form.format(", ".join(field.split(":")[0] for field in fields))

    def _variants(self, enum: Json) -> Iterator[str]:
        variants = self._items(enum["inner"]["enum"]["variants"])
        for variant in variants:
            name = f"variant {variant['name']}"
            fields, form = self._shape(variant)
            if form is None:
                yield f"{name} {{ .. }}"
                yield from (f"{name} {{ {field}, .. }}" for field in fields)
            else:
                yield name + form.format(", ".join(fields))
            if discriminant := variant["inner"]["variant"]["discriminant"]:
                yield f"{name} = {discriminant['value']}"
        if "non_exhaustive" not in enum["attrs"]:
            yield f"{EXHAUSTIVE} {' | '.join(variant['name'] for variant in variants)}".strip()

    def _trait(self, trait: Json) -> Iterator[str]:
        bounds = f": {self._syntax.bounds(trait['bounds'])}" if trait["bounds"] else ""
        yield f"trait{self._syntax.generics(trait['generics'])}{bounds}"
        if trait["is_dyn_compatible"]:
            yield "dyn compatible"
        for item in self._items(trait["items"]):
            yield from member_facts(self._syntax, item, item["name"])
            tag, data = tagged(item["inner"])
            default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[tag]
            yield (REQUIRES if not data[default] else "provides ") + item["name"]

    def _implementation(self, block: Json, owner: Json) -> Iterator[str]:
        if block["is_negative"] or block["blanket_impl"]:
            return
        target = self._syntax.type(block["for"])
        syntax = replace(self._syntax, self_type=target)
        generics = syntax.generics(block["generics"])
        is_plain = not generics and target == syntax.name_of(owner["id"])
        items = self._items(block["items"])
        if block["trait"] is None:
            place = "" if is_plain else f" in impl{generics} {target}"
            for item in items:
                yield from (fact + place for fact in member_facts(syntax, item, item["name"]))
            return

        trait = syntax.path(block["trait"])
        if trait in UNSTABLE_TRAITS:
            return
        yield IMPLEMENTS + trait if is_plain else f"impl{generics} {trait} for {target}"
        for item in items:
            if "assoc_type" in item["inner"]:
                for fact in member_facts(syntax, item, item["name"]):
                    yield f"{fact} in impl {trait} for {target}"
