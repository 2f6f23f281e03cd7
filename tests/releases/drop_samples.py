"""Stops clusters of `disk-counter` after two drops, and during a hold."""

import signal
from functools import partial

from answers import answer
from contents import call
from deployment import ADMIN, PATIENT, Deployment, require, until
from dropped_commands import supervise
from followers import Follower
from rolling import NODES

# The value of `FAILS` for these clusters: they fail at each counter whose name begins with it.
FAILURE = "panic"
LIST_DROPS = "drops list --identity admin"


def fill_dropped(cluster: Deployment) -> list[str]:
    """Drops a command before the snapshots, and one after them. Returns lines that show it."""
    start(cluster)
    follower = Follower(cluster)
    repeats = drop_between_increments(cluster, "snapshot")
    # The log is trimmed below the older of two snapshots.
    for name in ("first", "second"):
        cluster.run(f"{increment(name)} {PATIENT}")
        follower.await_command(name)
        cluster.run(f"snapshot now {ADMIN}")
    repeats += drop_between_increments(cluster, "tail")
    follower.await_command("after-tail")
    cluster.kill_all()
    listing = call("query", "List", after=None)
    return [listing, *repeats, listing]


def fill_held(cluster: Deployment) -> None:
    """Node 3 is down, so nodes 1 and 2 hold a slot. A further command is chosen behind it."""
    # The leader must outlast a pause of its follower.
    start(cluster, suspect_after="2s")
    cluster.run(f"{increment('before')} {PATIENT}")
    cluster.await_caught_up()
    # Only after a shutdown does a copy of its data directory still agree to a drop.
    cluster.stop(3)
    leader = cluster.json(f"leader show {PATIENT}")["leader"]
    follower = cluster.nodes[2 if leader == 1 else 1]
    # A leader proposes no command during its hold, so both must be in its log before it fails.
    follower.send_signal(signal.SIGSTOP)
    for name in (FAILURE, "behind"):
        cluster.spawn(name, f"{increment(name)} --via {leader} {PATIENT}")
        until(f"the leader has logged `{name}`", partial(has_logged, cluster, leader, name))
    follower.send_signal(signal.SIGCONT)

    def both_hold() -> bool:
        return holders(cluster) == [1, 2] and all(has_logged(cluster, n, "behind") for n in (1, 2))

    supervise(cluster, cluster.program, "both nodes hold", both_hold)
    cluster.kill_all()


def drop_reports(cluster: Deployment, count: int) -> list[str]:
    """Waits until this many commands are dropped or held. Returns lines that show them."""
    slots: list[int] = []

    def are_listed() -> bool:
        drops = cluster.json(f"{LIST_DROPS} {PATIENT}")
        slots[:] = [command["slot"] for command in drops["recent"] + drops["waiting"]]
        return len(slots) == count

    until(f"`drops list` has {count} commands", are_listed)
    return [LIST_DROPS, *(f"drops show {slot} --identity admin" for slot in slots)]


def start(cluster: Deployment, **settings: object) -> None:
    cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
    cluster.configure(segment_bytes=4096, **settings)
    cluster.start(*NODES)
    cluster.run(f"keys set --lifetime 720h {ADMIN}")


def increment(name: str) -> str:
    """The name of the counter is also the idempotency key."""
    return f"{call('command', 'Incr', name=name, by=1)} --idempotency-key {name}"


def drop_between_increments(cluster: Deployment, name: str) -> list[str]:
    """Returns the repeats of the three commands."""
    before, failing, after = (increment(f"{kind}-{name}") for kind in ("before", FAILURE, "after"))
    cluster.run(f"{before} {PATIENT}")
    cluster.await_caught_up()
    caller = cluster.spawn("call", f"{failing} {PATIENT}")
    supervise(cluster, cluster.program, "the caller ends", lambda: caller.poll() is not None)
    require("has dropped it" in cluster.log("call"), f"no drop: {cluster.log('call')}")
    cluster.run(f"{after} {PATIENT}")
    cluster.await_caught_up()
    return [before, failing, after]


def holders(cluster: Deployment) -> list[int]:
    """Empty while no node answers."""
    lists = answer(cluster, f"{LIST_DROPS} --timeout 1s")["output"]
    return [node for one in lists for held in one.get("waiting", []) for node in held["nodes"]]


def has_logged(cluster: Deployment, node: int, text: str) -> bool:
    segments = (cluster.folder / f"node-{node}" / "data").glob("log-*.seg")
    return any(text.encode() in segment.read_bytes() for segment in segments)
