"""Upgrades a cluster with a database node by node."""

from pathlib import Path

from contents import call, create_table, entries_in, listing, statement
from deployment import ADMIN, PATIENT, Deployment, require, until
from rolling import NODES, await_health, await_new_framework
from rolling_chat import await_newest_service

DATABASES = {"disk_kv": "keys", "sql": "data.sqlite"}


def roll_store(old: Path, new: Path, folder: Path) -> None:
    with Deployment(old, folder) as cluster:
        entries: dict[str, str] = {}

        def put(count: int) -> None:
            for _ in range(count):
                key, value = "k" * len(entries) ** 2, str(len(entries)) * 100
                line = {
                    "disk_kv": call("command", "Put", key=key, value=value),
                    "sql": statement("command", "INSERT INTO entries VALUES (?, ?)", key, value),
                }[old.name]
                cluster.run(f"{line} {PATIENT}")
                entries[key] = value

        def has_entries(node: int) -> bool:
            found = cluster.json(f"{listing(cluster)} --via {node} --read stale {PATIENT}")
            return entries_in(found["answer"]) == entries

        def restart(node: int, program: Path, missed: int = 1) -> None:
            cluster.stop(node)
            put(missed)
            cluster.start(node, program=program)
            put(1)
            until(f"node {node} has all entries", lambda: has_entries(node))
            files = (folder / f"node-{node}/data/database").iterdir()
            # SQLite has further files, such as data.sqlite-wal.
            found = {file.name.split("-")[0] for file in files}
            require(found == {DATABASES[old.name]}, f"node {node} has {found}")
            # The nodes compare their exports.
            cluster.run(f"snapshot now {ADMIN}")
            await_health(cluster, new)

        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
        cluster.configure(every_bytes=600)
        for node in NODES:
            cluster.settings(node).write_text("catch_up_bytes = 600\n")
        cluster.start(*NODES)
        create_table(cluster)
        put(5)
        restart(1, new, missed=30)
        require("importing" in cluster.log("node-1"), "node 1 has imported nothing")
        restart(1, old)
        for node in NODES:
            restart(node, new)
        await_new_framework(cluster, new)
        await_newest_service(cluster, new)
        for node in NODES:
            restart(node, new)
