"""The exit codes and JSON outputs of commands, and their comparison between releases."""

import json
from pathlib import Path
from typing import Any, TypedDict

from deployment import PATIENT, Deployment, require

# Fields whose values depend on the moment of the call.
VOLATILE = {"slot", "held_ms", "left_ms", "waited_ms"}
# `keys show` counts the keys of up to a second ago.
VOLATILE |= {"keys", "bytes", "largest_identity", "percent_of_share"}
# A node omits this field while it does not know the age of its state.
OPTIONAL = {"behind_ms"}


class Answer(TypedDict):
    line: str
    code: int
    output: list[Any]


def answer(cluster: Deployment, line: str) -> Answer:
    result = cluster.attempt(f"-o json {line}")
    output = [json.loads(text) for text in result.stdout.splitlines()]
    return {"line": line, "code": result.returncode, "output": output}


def ask(cluster: Deployment, lines: list[str]) -> list[Answer]:
    return [answer(cluster, f"{line} {PATIENT}") for line in lines]


def ask_restored(program: Path, backup: Path, folder: Path, lines: list[str]) -> list[Answer]:
    """The answers of a new cluster that starts with a backup."""
    with Deployment(program, folder) as cluster:
        (folder / "backup").symlink_to(backup)
        cluster.run("restore backup --nodes ADDRESS")
        cluster.start(1)
        return ask(cluster, lines)


def expect_new_tokens(old: list[Answer], new: list[Answer]) -> None:
    """Corrects the answers of a restored lock service: each restore has its own numbers."""
    first_number = new[-1]["output"][0]["token"]
    require(10**15 <= first_number < 2**53, f"the first token after a restore is {first_number}")
    listing, *acquisitions = (one["output"][0] for one in old[-3:])
    for session, acquired in enumerate(acquisitions, first_number):
        acquired.update(token=first_number, session=session)
    for lock in listing["locks"]:
        # These two locks have passed to their waiting sessions.
        if lock["name"] in ("snapshot", "tail"):
            lock["last"] = first_number
            if "holder" in lock:
                lock["holder"]["token"] = first_number


def require_same(old: list[Answer], new: list[Answer]) -> None:
    for before, after in zip(old, new, strict=True):
        require(is_kept(before, after), f"an answer has changed:\n  {before}\n  {after}")


def is_kept(old: object, new: object) -> bool:
    """Whether `new` has all fields and values of `old`."""
    if isinstance(old, dict) and isinstance(new, dict):
        keys = old.keys() - OPTIONAL
        return all(key in new and (key in VOLATILE or is_kept(old[key], new[key])) for key in keys)
    if isinstance(old, list) and isinstance(new, list):
        return len(old) == len(new) and all(map(is_kept, old, new))
    return old == new
