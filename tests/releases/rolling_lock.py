"""Upgrades a lock cluster node by node, and back, while the leader keeps changing."""

import itertools
import os
from pathlib import Path

from deployment import ADMIN, PATIENT, Deployment, require, until
from rolling import NODES, await_health, await_new_framework, await_versions
from rolling_chat import service_version

# The first version of the service in which a new leader does not renew a session without limit.
BOUNDED_SINCE = 3
SNAPSHOT_HEADER = 32


def roll_lock(old: Path, new: Path, folder: Path) -> None:
    """Old and new nodes must compute the same deadlines. After the switch, a dead holder ends."""
    with Deployment(old, folder) as cluster:
        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
        cluster.start(*NODES)
        await_versions(cluster, new)
        cluster.run(f"acquire kept --ttl 1h {PATIENT}")
        successors = itertools.cycle(NODES)

        def transfer() -> None:
            cluster.attempt(f"leader transfer {next(successors)} {ADMIN}", new)

        for node, program in [(1, new), (2, new), (1, old), (1, new)]:
            cluster.stop(node)
            cluster.start(node, program=program)
            await_health(cluster, new)
            for _ in NODES:
                transfer()
            until("old and new nodes have equal snapshots", lambda: snapshots_agree(cluster, new))

        cluster.stop(3)
        cluster.start(3, program=new)
        await_new_framework(cluster, new)
        until("the service rises", lambda: service_version(cluster, new) >= BOUNDED_SINCE)
        cluster.run(f"acquire dead --ttl 2s {PATIENT}")

        def has_expired() -> bool:
            transfer()
            return "is free" in cluster.attempt(f"show dead {PATIENT}", new).stdout

        until("the lock of the dead holder expires", has_expired)
        require(cluster.json(f"show kept {PATIENT}", new)["holding"] == 1, "a lock has ended early")
        await_health(cluster, new)


def snapshots_agree(cluster: Deployment, new: Path) -> bool:
    """Whether all nodes take a snapshot in the same slot, with the same state."""
    cluster.attempt(f"snapshot now {ADMIN}", new)
    folders = [cluster.folder / f"node-{node}" / "data" / "snapshots" for node in NODES]
    newest = [max(one.glob("snapshot-*.snap"), default=None) for one in folders]
    try:
        bodies = [path.read_bytes()[SNAPSHOT_HEADER:] for path in newest if path]
    except FileNotFoundError:
        return False
    shortest = min(bodies, key=len, default=b"")
    return len(bodies) == len(NODES) and all(has_same_state(shortest, body) for body in bodies)


def has_same_state(shortest: bytes, body: bytes) -> bool:
    """For an older version of its service, a program writes a zero in place of the state's types.

    In snapshots since release 0.3.0, further parts follow that place.
    """
    if body.startswith(shortest.removesuffix(b"\0")):
        return True
    place = len(os.path.commonprefix([shortest, body]))
    return shortest[place] == 0 and body.endswith(shortest[place + 1 :])
