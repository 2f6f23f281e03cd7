"""The text form of an API, and the rules for comparing two APIs."""

import difflib

# The facts of each item, by the name of the item.
Listing = dict[str, set[str]]

EXHAUSTIVE = "exhaustive"
IMPLEMENTS = "is "
REQUIRES = "requires "
INDENT = "  "


def to_text(listing: Listing) -> str:
    """One line for each item, and an indented one for each fact. Traits share a line."""
    lines = []
    for name, facts in sorted(listing.items()):
        traits = {fact for fact in facts if fact.startswith(IMPLEMENTS) and "; " not in fact}
        lines.append(name)
        lines.extend(INDENT + fact for fact in sorted(facts - traits))
        if traits:
            lines.append(INDENT + "; ".join(sorted(traits)))
    return "\n".join(lines) + "\n"


def parse(text: str) -> Listing:
    """Reads the result of `to_text`. An item that occurs twice has the facts of both entries."""
    listing: Listing = {}
    facts: set[str] = set()
    for line in text.splitlines():
        if line.startswith(INDENT):
            first, *traits = line.strip().split(f"; {IMPLEMENTS}")
            facts.add(first)
            facts.update(IMPLEMENTS + trait for trait in traits)
        elif line:
            facts = listing.setdefault(line, set())
    return listing


def additions(released: Listing, current: Listing) -> Listing:
    """The facts that no release has yet."""
    added = {name: facts - released.get(name, set()) for name, facts in current.items()}
    return {name: facts for name, facts in added.items() if facts}


def violations(released: Listing, current: Listing) -> list[str]:
    """The changes that may break a program, and the new types that cannot grow."""
    found = [f"{name}: removed" for name in released if name not in current]
    for name, facts in current.items():
        if name not in released:
            if any(fact.startswith(EXHAUSTIVE) for fact in facts):
                found.append(f"{name}: a new type must be #[non_exhaustive] or not public")
            continue
        added = sorted(facts - released[name])
        found.extend(f"{name}: now {fact}" for fact in added if fact.startswith(REQUIRES))
        for fact in released[name] - facts:
            # A required trait item may get a default.
            if not fact.startswith(REQUIRES):
                similar = difflib.get_close_matches(fact, added, n=1)
                hint = f"\n    now `{similar[0]}`" if similar else ""
                found.append(f"{name}: lost `{fact}`{hint}")
    return sorted(found)
