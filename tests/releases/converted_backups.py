"""Backups that the programs of 0.2.0 and 0.3.0 take from a cluster of 0.5.0.

Its nodes convert snapshots and log values for these programs, so no other sample has such bytes.
"""

from pathlib import Path

from contents import listing, write_one, write_with_keys
from deployment import ADMIN, Deployment, until
from followers import Follower, add_base, copy_folder
from progress_file import knows_progress
from rolling import NODES, await_health, await_new_framework
from sql_rules import CHANGED, ROWS, execute


def back_up_with_0_2(cluster: Deployment, old: Path) -> list[str]:
    """Takes `backup` after a rejoin: it has version 2, no lives, and further bytes at its end."""
    cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
    cluster.start(*NODES)
    await_new_framework(cluster, cluster.program)
    write_one(cluster, "before")
    cluster.rejoin(2)
    lines = write_with_keys(cluster, "keyed")
    cluster.run(f"backup backup {ADMIN}", old)
    return [listing(cluster), *lines]


def back_up_with_0_3(cluster: Deployment, old: Path) -> list[str]:
    """Follows a cluster of version 3 across its switch.

    Leaves `across-switch` with one base from before the switch, `followed` with a later base too,
    and `backup`. The statements in their logs have other results by the rules of version 3.
    """
    cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS", old)
    cluster.start(*NODES, program=old)
    execute(cluster, "CREATE TABLE t (x)")
    await_new_framework(cluster, cluster.program)
    follower = Follower(cluster, old)
    write_changed(cluster, follower, "version-3")
    for node in NODES:
        cluster.stop(node)
        cluster.start(node)
        await_health(cluster, cluster.program)
    await_new_framework(cluster, cluster.program)

    data = cluster.folder / "node-1" / "data"
    cluster.stop(1)
    (data / "progress").unlink()
    cluster.start(1)
    until("the log has the start of node 1", lambda: knows_progress(data))
    write_changed(cluster, follower, "version-4")
    follower.stop()
    copy_folder(cluster, cluster.folder / "across-switch")
    with cluster.using(old):
        add_base(cluster)
    follower = Follower(cluster, old)
    write_changed(cluster, follower, "second-base")
    follower.stop()
    cluster.run(f"backup backup {ADMIN}", old)
    return ROWS


def write_changed(cluster: Deployment, follower: Follower, mark: str) -> None:
    for sql in (*CHANGED, f"INSERT INTO t VALUES ('{mark}')"):
        execute(cluster, sql)
    follower.await_command(mark)
