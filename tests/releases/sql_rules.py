"""Statements whose rules have changed since release 0.3.0, and one that stopped its nodes."""

from pathlib import Path

from answers import ask, ask_restored, require_same
from contents import statement
from deployment import ADMIN, PATIENT, Deployment, require, until
from rolling import NODES, await_health, await_new_framework

# Each has another result after the switch.
CHANGED = (
    "INSERT INTO t VALUES (sqrt(4))",
    "BEGIN; INSERT INTO t VALUES ('wrapped'); COMMIT",
    "INSERT INTO t VALUES ('zero') \0",
    "SELECT 1; SELECT wrong",
    "ALTER TABLE t ALTER x SET NOT NULL",
)
NOT_IMPORTED = "CREATE TABLE slip (price, total AS (price + total) STORED)"
STOPS = f"CREATE VIRTUAL TABLE wide USING fts5({','.join(f'c{n}' for n in range(750))})"
ROWS = [statement("query", "SELECT * FROM t")]


def execute(cluster: Deployment, sql: str) -> str:
    """The reply or the refusal."""
    result = cluster.attempt(f"{statement('command', sql)} {PATIENT}")
    require(result.returncode in (0, 1), f"{sql}: {result.stderr}")
    return result.stdout + result.stderr


def start_old(cluster: Deployment) -> None:
    cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
    cluster.start(*NODES)
    execute(cluster, "CREATE TABLE t (x); INSERT INTO t VALUES ('first')")


def fill_by_old_rules(cluster: Deployment, old: Path) -> list[str]:
    """Holds a cluster of 0.3.0 before its switch. Node 3 has yet to run the changed statements."""
    with cluster.using(old):
        start_old(cluster)
        await_new_framework(cluster, old)
    cluster.kill_all()
    cluster.settings(1).write_text("hold_upgrade = true\n")
    cluster.start(*NODES)
    execute(cluster, "INSERT INTO t VALUES ('held')")
    cluster.await_caught_up()
    cluster.stop(3)
    replies = [execute(cluster, sql) for sql in CHANGED]
    require("sqrt" in replies[0], f"the new rules apply: {replies}")
    execute(cluster, "INSERT INTO t VALUES ('last')")
    cluster.kill_all()
    lines = [*ROWS, statement("query", "SELECT sql FROM sqlite_schema WHERE name = 't'")]
    return [f"{line} --via {node} --read linearizable" for node in NODES for line in lines]


def revive(old: Path, new: Path, folder: Path) -> None:
    with Deployment(old, folder / "cluster") as cluster:
        start_old(cluster)
        cluster.run(f"{statement('command', NOT_IMPORTED)} {PATIENT}")
        expected = ask(cluster, ROWS)
        cluster.run(f"backup ../backup {ADMIN}")
        require_same(expected, ask_restored(new, folder / "backup", folder / "restored", ROWS))
        cluster.attempt(statement("command", STOPS))
        until("a node stops", lambda: any(node.poll() for node in cluster.nodes.values()))
        cluster.kill_all()
        cluster.program = new
        cluster.start(*NODES)
        await_health(cluster, new)
        require_same(expected, ask(cluster, ROWS))
        cluster.run(f"{statement('query', 'SELECT * FROM wide')} {PATIENT}")
