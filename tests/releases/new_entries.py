"""Adds each newer kind of log entry to an upgraded cluster, and then uses the old program on it."""

from collections.abc import Iterator
from pathlib import Path

from answers import ask, ask_restored, require_same
from contents import (
    create_table,
    listing,
    write_one,
    write_private_rooms,
    write_settings,
    write_with_keys,
)
from deployment import ADMIN, PATIENT, Deployment, require, until
from followers import FOLDER, Follower, add_base, copy_folder, replace_old_follower
from progress_file import knows_progress
from rolling import NODES, await_health, await_new_framework
from rolling_chat import await_newest_service

OPERATOR_COMMANDS = (
    "status",
    "members list",
    "leader show",
    "leader history",
    "snapshot now",
    "lease show",
    "keys show",
    "keys set --lifetime 719h",
)


def survive_new_entries(old: Path, new: Path, folder: Path) -> None:
    with Deployment(old, folder / "cluster") as cluster:
        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
        cluster.start(*NODES)
        create_table(cluster)
        write_one(cluster, "before")
        follower = Follower(cluster)
        for node in NODES:
            cluster.stop(node)
            cluster.start(node, program=new)
            await_health(cluster, new)
        follower = replace_old_follower(cluster, follower, new)
        await_new_framework(cluster, new)
        await_newest_service(cluster, new)
        for number, event in enumerate(add_entries(cluster, new)):
            print(f"  after {event}", flush=True)
            use_old_program(cluster, new, f"step-{number}")
        restore_followed(cluster, follower, new)


def survive_migration(first: Path, old: Path, new: Path, folder: Path) -> None:
    """The log has batches of release 24bdc03, which only a migration creates."""
    with Deployment(first, folder / "cluster") as cluster:
        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
        cluster.start(*NODES)
        write_one(cluster, "before")
        cluster.kill_all()
        for node in NODES:
            cluster.run(f"migrate --node {node}", new)
        cluster.start(*NODES, program=new)
        await_new_framework(cluster, new)
        await_newest_service(cluster, new)
        cluster.program = old
        require(cluster.run(f"get before {PATIENT}") == "1", "the migrated command is lost")
        use_old_program(cluster, new, "after")


def add_entries(cluster: Deployment, new: Path) -> Iterator[str]:
    """Adds entries to the log with the new program, and yields after each kind."""
    yield "the switch of the framework and the service, and the announcement of the date"
    with cluster.using(new):
        write_settings(cluster, "snapshot")
        write_with_keys(cluster, "keyed")
    yield "changes of the lease and of the limits on keys, and commands with keys"
    if new.name == "chat":
        with cluster.using(new):
            write_private_rooms(cluster, "private")
        yield "private rooms and denied commands"
    cluster.run(f"replicas keep 1 {ADMIN}", new)
    yield "a comparison of the states"
    data = cluster.folder / "node-1" / "data"
    cluster.stop(1)
    (data / "progress").unlink()
    cluster.start(1, program=new)
    until("the log has the start of node 1", lambda: knows_progress(data))
    yield "the start of a node that has lost the note of its progress"
    cluster.rejoin(2, new)
    yield "a rejoin"
    cluster.rejoin(3, new)
    cluster.run(f"members add ADDRESS {ADMIN}")
    cluster.start(4, program=new)
    cluster.run(f"members remove 4 {ADMIN}")
    cluster.stop(4)
    yield "another rejoin, and changes of members by the old program"


def use_old_program(cluster: Deployment, new: Path, name: str) -> None:
    await_health(cluster, new)
    write_one(cluster, name)
    transfer = f"leader transfer {ADMIN}"
    until("the leadership is transferred", lambda: cluster.attempt(transfer).returncode == 0)
    for line in OPERATOR_COMMANDS:
        cluster.run(f"{line} {ADMIN}")
    cluster.run(f"backup {name} {ADMIN}", new)
    require_restores(cluster, cluster.folder / name, name, new)


def restore_followed(cluster: Deployment, follower: Follower, new: Path) -> None:
    """The old program has begun the folder before the switch, and has taken its only base."""
    write_one(cluster, "newest")
    follower.await_command("newest")
    follower.stop()
    copy = copy_folder(cluster, cluster.folder / "one-base")
    require_restores(cluster, copy, "newest", new)
    add_base(cluster, new)
    follower = Follower(cluster, new)
    write_one(cluster, "continued")
    follower.await_command("continued")
    follower.stop()
    ranges = cluster.json(f"backup --verify {FOLDER}", new)["ranges"]
    require(len(ranges) == 1, f"the backup has a gap: {ranges}")
    require_restores(cluster, cluster.folder / FOLDER, "continued", new)
    print("  the folder of the old `backup --follow` continues across the switch, and is restored")


def require_restores(cluster: Deployment, backup: Path, newest: str, program: Path) -> None:
    """The program restores the state of the cluster, whose last command has the text `newest`."""
    lines = [listing(cluster)]
    expected = ask(cluster, lines)
    require(newest in str(expected), f"the old client does not read `{newest}`: {expected}")
    restored = backup.with_name(f"{backup.name}-restored")
    require_same(expected, ask_restored(program, backup, restored, lines))
