"""Upgrades a cluster of disk_kv node by node. A node stays on redb while it can go back."""

import json
from pathlib import Path

from deployment import ADMIN, PATIENT, Deployment, require, until
from rolling import NODES, await_health, await_new_framework


def roll_keys(old: Path, new: Path, folder: Path) -> None:
    with Deployment(old, folder) as cluster:
        entries: dict[str, str] = {}

        def put(count: int) -> None:
            for _ in range(count):
                key, value = "k" * len(entries) ** 2, str(len(entries)) * 100
                command = json.dumps({"Put": {"key": key, "value": value}}, separators=(",", ":"))
                cluster.run(f"command {command} {PATIENT}")
                entries[key] = value

        def has_entries(node: int) -> bool:
            query = '{"Range":{"from":"","to":null,"limit":1000}}'
            found = cluster.json(f"query {query} --via {node} --read stale {PATIENT}")["answer"]
            return dict(found) == entries

        def restart(node: int, program: Path, database: str, missed: int = 1) -> None:
            cluster.stop(node)
            put(missed)
            cluster.start(node, program=program)
            put(1)
            until(f"node {node} has all entries", lambda: has_entries(node))
            found = [it.name for it in (folder / f"node-{node}/data/database").iterdir()]
            require(found == [database], f"node {node} has {found}")
            # The nodes compare their exports.
            cluster.run(f"snapshot now {ADMIN}")
            await_health(cluster, new)

        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
        cluster.configure(every_bytes=600)
        for node in NODES:
            cluster.settings(node).write_text("catch_up_bytes = 600\n")
        cluster.start(*NODES)
        put(5)
        restart(1, new, "store.redb", missed=30)
        require("importing" in cluster.log("node-1"), "node 1 has imported nothing")
        restart(1, old, "store.redb")
        for node in NODES:
            restart(node, new, "store.redb")
        await_new_framework(cluster, new)
        for node in NODES:
            restart(node, new, "keys")
        print("  all nodes have converted their databases after the switch")
