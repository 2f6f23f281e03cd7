"""The exit codes and JSON outputs of commands, and their comparison between releases."""

import copy
import json
from pathlib import Path
from typing import Any, TypedDict

from deployment import PATIENT, Deployment, require, until

# Fields whose values depend on the moment of the call.
VOLATILE = {"slot", "held_ms", "left_ms", "waited_ms"}
# `keys show` counts the keys of up to a second ago.
VOLATILE |= {"keys", "bytes", "largest_identity", "percent_of_share"}
# A node omits this field while it does not know the age of its state.
OPTIONAL = {"behind_ms"}
# The JSON of a lock had this field beside `holders`, for scripts of release 24bdc03.
REMOVED = {"holder"}


class Answer(TypedDict):
    line: str
    code: int
    output: list[Any]


def answer(cluster: Deployment, line: str) -> Answer:
    # These reads of the chat were stale by default until 0.5.0.
    was_stale = line.split()[0] in ("history", "tail", "rooms") and "--read" not in line
    read = " --read stale" if was_stale and cluster.is_since("0.6.0") else ""
    result = cluster.attempt(f"-o json {line}{read}")
    output = [json.loads(text) for text in result.stdout.splitlines()]
    # Until 0.5.0, `disk_kv` exited with 0 after a failed comparison.
    differed = '"reply":{"Differs"' in result.stdout and not cluster.is_since("0.6.0")
    return {"line": line, "code": 1 if differed else result.returncode, "output": output}


def ask(cluster: Deployment, lines: list[str]) -> list[Answer]:
    return [answer(cluster, f"{line} {PATIENT}") for line in lines]


def ask_restored(program: Path, backup: Path, folder: Path, lines: list[str]) -> list[Answer]:
    """The answers of a new cluster that starts with a backup."""
    with Deployment(program, folder) as cluster:
        (folder / "backup").symlink_to(backup)
        cluster.run("restore backup --nodes ADDRESS")
        cluster.start(1)
        if cluster.is_since("0.6.0") and any(line.startswith("acquire") for line in lines):
            probe = f"run waited -w 10 {PATIENT} -- true"
            until("the restored service grants", lambda: cluster.attempt(probe).returncode == 0)
        return ask(cluster, lines)


def with_new_tokens(old: list[Answer], new: list[Answer]) -> list[Answer]:
    """The answers of a lock service with the numbers of the grants in `new`.

    After a restore, and from version 5 of the service on, new tokens and sessions are dates.
    """
    old = copy.deepcopy(old)
    old_listing, *old_grants = (one["output"][0] for one in old[-3:])
    new_listing, *new_grants = (one["output"][0] for one in new[-3:])
    for before, after in zip(old_grants, new_grants, strict=True):
        before.update(token=as_date(after["token"]), session=as_date(after["session"]))
    for before, after in zip(old_listing["locks"], new_listing["locks"], strict=True):
        # These two locks have passed to their waiting sessions.
        if before["name"] in ("snapshot", "tail"):
            before["last"] = as_date(after["last"])
    return old


def as_date(number: int) -> int:
    require(10**15 <= number < 2**53, f"{number} is no date in microseconds")
    return number


def require_same(old: list[Answer], new: list[Answer]) -> None:
    for before, after in zip(old, new, strict=True):
        require(is_kept(before, after), f"an answer has changed:\n  {before}\n  {after}")


def is_kept(old: object, new: object) -> bool:
    """Whether `new` has all fields and values of `old`."""
    if isinstance(old, dict) and isinstance(new, dict):
        keys = old.keys() - OPTIONAL - REMOVED
        return all(key in new and (key in VOLATILE or is_kept(old[key], new[key])) for key in keys)
    if isinstance(old, list) and isinstance(new, list):
        return len(old) == len(new) and all(map(is_kept, old, new))
    return old == new
