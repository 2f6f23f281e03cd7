"""Finds the public paths of all items of some crates, and selects one name for each item."""

from collections import defaultdict
from collections.abc import Container, Iterator

from syntax import tagged
from workspace import Json

# The kind of an item and the path of its definition, which are the same in all documents.
Key = tuple[str, tuple[str, ...]]

# Names of the standard library that need their module: `io::Error`, `fmt::Error`.
AMBIGUOUS = {"Error", "Result", "Write", "Iter", "IntoIter", "Entry", "Ordering", "Builder"}

# The module at the root of a crate whose items only this workspace may use.
INTERNAL = "internal"


def key_of(document: Json, item_id: int | str) -> Key:
    summary = document["paths"][str(item_id)]
    return summary["kind"], tuple(summary["path"])


def namespace(key: Key) -> str:
    """A function and a module, for example, may have the same path."""
    return "value" if key[0] in ("function", "constant", "static") else "type"


class Exports:
    """An item keeps its name from `known` while that path leads to it, wherever it is defined.

    No path leads through `CRATE::internal`, so an item without another path is not public here.
    """

    def __init__(self, documents: list[Json], known: Container[str]) -> None:
        self._known = known
        self.paths: dict[Key, set[str]] = defaultdict(set)
        self.definitions: dict[Key, tuple[Json, Json]] = {
            key_of(document, item_id): (document, item)
            for document in documents
            for item_id, item in document["index"].items()
            if item["crate_id"] == 0 and item_id in document["paths"]
        }
        for document in documents:
            root = document["index"][str(document["root"])]
            self._visit(key_of(document, root["id"]), root["name"], ())

    def name(self, key: Key) -> str:
        """The name of an item in a listing."""
        crate, *modules, name = key[1]
        if paths := self.paths.get(key):
            known = [path for path in paths if path in self._known]
            in_own_crate = [path for path in paths if path.startswith(f"{crate}::")]
            return min(known or in_own_crate or paths, key=lambda path: (path.count("::"), path))
        if crate in ("std", "core", "alloc"):
            is_ambiguous = name in AMBIGUOUS and modules[0] != "result"
            return f"{modules[0]}::{name}" if is_ambiguous else name
        if key in self.definitions:
            return f"{crate}::(private)::{name}"
        return "::".join(key[1])

    def _visit(self, key: Key, path: str, parents: tuple[Key, ...]) -> None:
        self.paths[key].add(path)
        if key[0] == "module" and key in self.definitions and key not in parents:
            for name, child in self._children(*self.definitions[key]):
                if parents or name != INTERNAL or child[0] != "module":
                    self._visit(child, f"{path}::{name}", (*parents, key))

    def _children(self, document: Json, parent: Json) -> Iterator[tuple[str, Key]]:
        """The public names in a module or an enum. An explicit name hides that of a glob."""
        kind, contents = tagged(parent["inner"])
        explicit: list[tuple[str, Key]] = []
        globbed: list[tuple[str, Key]] = []
        for item_id in contents["variants" if kind == "enum" else "items"]:
            item = document["index"][str(item_id)]
            tag, data = tagged(item["inner"])
            if tag != "use":
                explicit.append((item["name"], key_of(document, item_id)))
            elif not data["is_glob"]:
                explicit.append((data["name"], key_of(document, data["id"])))
            elif source := document["index"].get(str(data["id"])):
                globbed.extend(self._children(document, source))
            else:
                globbed.extend(self._children(*self.definitions[key_of(document, data["id"])]))
        taken = {(name, namespace(key)) for name, key in explicit}
        yield from explicit
        yield from ((name, key) for name, key in globbed if (name, namespace(key)) not in taken)
