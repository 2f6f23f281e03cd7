"""Upgrades a counter cluster node by node, and back, while clients of the old release increment."""

import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from answers import ask, ask_restored, require_same
from deployment import ADMIN, PATIENT, TIMEOUT, Deployment, free_port, require, until
from followers import FOLDER, Follower, replace_old_follower, require_old_backups_fail
from relay import Relay

NODES = (1, 2, 3)
IDENTITY = "node-1/data/identity.json"
PROGRESS = "node-1/data/progress"

# The field `versions` of a node in the output of `status`.
Versions = dict[str, int]


def roll(old: Path, new: Path, folder: Path, rtt_ms: int) -> None:
    with ExitStack() as relays, Deployment(old, folder / "cluster") as cluster:
        lease_ms = max(100, 4 * rtt_ms)
        created = cluster.json(f"init --nodes ADDRESS,ADDRESS,ADDRESS --lease {lease_ms}ms")
        if rtt_ms:
            cluster.configure(suspect_after=f"{250 + 4 * rtt_ms}ms")
            for node in created["nodes"]:
                target = cluster.ports[node["node"]] = free_port()
                port = int(node["addr"].split(":")[1])
                relays.enter_context(Relay(port, target, rtt_ms / 2000))
        cluster.start(*NODES)
        cluster.await_caught_up()
        before = await_versions(cluster, new)[0]

        def restart_without_switch(program: Path, *nodes: int) -> None:
            for node in nodes:
                restart(cluster, node, program, new)
                running = {one["cluster_framework"] for one in await_versions(cluster, new)}
                require(running == {before["framework"]}, "the version rose too early")

        with long_lived_client(cluster), one_client_per_increment(cluster):
            restart_without_switch(new, 1, 2)
            require((cluster.folder / PROGRESS).exists(), "the old program would meet no new file")
            restart_without_switch(old, 1, 2)
            print("  node 1 holds the upgrade", flush=True)
            cluster.settings(1).write_text("hold_upgrade = true\n")
            restart_without_switch(new, 1, 2, 3)
            cluster.settings(1).unlink()
            restart_without_switch(old, 3, 2, 1)
            restart_without_switch(new, 1, 2)
            follower = Follower(cluster)
            old_identity = (cluster.folder / IDENTITY).read_bytes()
            restart(cluster, 3, new, new)
            follower = replace_old_follower(cluster, follower, new)
            await_new_framework(cluster, new)
            await_increments(cluster)

        require_backup_spans_switch(cluster, new, follower)
        after = await_versions(cluster, new)[0]
        has_switched = after["framework"] > before["framework"]
        if has_switched:
            require_old_backups_fail(cluster)
            require_old_node_stops_at_switch(cluster, new, old_identity)
        operate_with_old_program(cluster, new, before, after, folder / "restored")
        if has_switched:
            require_old_node_refuses(cluster, new)
        else:
            print("  both programs have the same framework version, so the way back stays open")
            with one_client_per_increment(cluster):
                restart_without_switch(old, *NODES)


def roll_held(older: Path, old: Path, new: Path, folder: Path) -> None:
    """`hold_upgrade` has kept a cluster of the old release in the version of an older one."""
    with Deployment(older, folder) as cluster:
        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
        cluster.start(*NODES)
        await_new_framework(cluster, older)
        cluster.kill_all()
        cluster.program = old
        for node in NODES:
            cluster.settings(node).write_text("hold_upgrade = true\n")
        cluster.start(*NODES)
        held = await_versions(cluster, new)[0]
        require(held["cluster_framework"] < held["framework"], f"nothing is held: {held}")
        with long_lived_client(cluster), one_client_per_increment(cluster):
            for node in NODES:
                cluster.settings(node).unlink()
                restart(cluster, node, new, new)
            await_new_framework(cluster, new)
            await_increments(cluster)


def restart(cluster: Deployment, node: int, program: Path, new: Path) -> None:
    """Restarts a node with another program. It then leads, and all nodes take a snapshot."""
    print(f"  node {node} gets the {'new' if program == new else 'old'} program", flush=True)
    check = f"status --check --without {node}"
    until(f"`{check}` passes", lambda: cluster.attempt(check, new).returncode == 0)
    cluster.stop(node)
    await_increments(cluster)
    cluster.start(node, program=program)

    def leads() -> bool:
        cluster.attempt(f"leader transfer {node} {ADMIN}")
        return bool(cluster.json("status")["leader"] == node)

    until(f"node {node} leads", leads)
    await_increments(cluster)
    cluster.run(f"snapshot now {ADMIN}")
    await_health(cluster, new)


def await_health(cluster: Deployment, new: Path) -> None:
    clients = (cluster.program, new)
    until(
        "the old and the new `status --check` exit with 0",
        lambda: all(cluster.attempt("status --check", one).returncode == 0 for one in clients),
    )


def await_increments(cluster: Deployment) -> None:
    before = int(cluster.run(f"get hits {PATIENT}"))
    until("increments continue", lambda: int(cluster.run(f"get hits {PATIENT}")) >= before + 3)


def await_versions(cluster: Deployment, new: Path) -> list[Versions]:
    """The versions of all running nodes."""
    versions: list[Versions] = []

    def all_report() -> bool:
        nodes = cluster.json("status", new)["nodes"]
        versions[:] = [node["versions"] for node in nodes if node.get("versions")]
        return len(versions) == len(cluster.nodes)

    until("all nodes report their versions", all_report)
    return versions


def await_new_framework(cluster: Deployment, new: Path) -> None:
    """Waits until the cluster uses the highest version of `new`, which all nodes must run."""

    def has_risen() -> bool:
        versions = await_versions(cluster, new)
        return all(one["cluster_framework"] == one["framework"] for one in versions)

    until("all nodes use the new framework version", has_risen)


@contextmanager
def long_lived_client(cluster: Deployment, source: str = "cluster.toml") -> Iterator[None]:
    """One process keeps its session and its connections through all restarts."""
    line = f"torture --cluster {source} --clients 1 --until-stdin-closes"
    client = cluster.spawn("torture", line)
    yield
    client.communicate(timeout=TIMEOUT)
    log = cluster.log("torture")
    require(client.returncode == 0, log)
    verdicts = re.findall(r"(?m)^acknowledged ([1-9]\d*), counter \1, lost 0, doubled 0$", log)
    require(verdicts, log)
    print(f"  {verdicts[0]} increments of one client: none lost or doubled")


@contextmanager
def one_client_per_increment(cluster: Deployment) -> Iterator[None]:
    """Each `incr` must return the next number, within the default timeout and without a repeat."""
    stopping = threading.Event()

    def increment() -> int:
        count = 0
        while not stopping.is_set():
            count += 1
            value = int(cluster.run("incr hits"))
            require(value == count, f"increment {count} returned {value}")
        return count

    cluster.run(f"set hits 0 {PATIENT}")
    with ThreadPoolExecutor() as pool:
        counting = pool.submit(increment)
        try:
            yield
        finally:
            stopping.set()
            total = counting.result()
    require(int(cluster.run(f"get hits {PATIENT}")) == total, f"the counter is not {total}")
    print(f"  {total} runs of incr: none failed, lost or doubled")


def require_backup_spans_switch(cluster: Deployment, new: Path, follower: Follower) -> None:
    cluster.run(f"incr newest {PATIENT}")
    follower.await_command("newest")
    follower.process.kill()
    cluster.run(f"backup --verify {FOLDER}", new)
    answers = ask_restored(new, cluster.folder / FOLDER, cluster.folder / "rewound", ["list"])
    require_same(ask(cluster, ["list"]), answers)


def operate_with_old_program(
    cluster: Deployment, new: Path, before: Versions, after: Versions, restored: Path
) -> None:
    watch = cluster.spawn("watch", f"watch hits --count 2 {PATIENT}")
    until("the watch has begun", lambda: cluster.log("watch"))
    value = cluster.run(f"incr hits {PATIENT}")
    require(watch.wait(TIMEOUT) == 0 and value in cluster.log("watch").split(), "watch failed")

    def members() -> list[int]:
        return [member["node"] for member in cluster.json(f"members list {PATIENT}")["members"]]

    cluster.stop(3)
    refusal = cluster.attempt(f"members remove 2 {ADMIN}")
    require("node 3 is down" in refusal.stderr, f"an unsafe change gets: {refusal.stderr}")
    cluster.start(3, program=new)
    await_health(cluster, new)

    cluster.run(f"members add ADDRESS {ADMIN}")
    if after["framework"] > before["framework"]:
        require_old_node_cannot_join(cluster, new, after["service"] > before["service"])
    cluster.start(4, program=new)
    require(members() == [*NODES, 4], "node 4 is not a member")
    require(cluster.run(f"get hits --via 4 {PATIENT}") == value, "node 4 has another value")
    cluster.run(f"members remove 4 {ADMIN}")
    cluster.stop(4)
    require(members() == [*NODES], "node 4 is still a member")
    await_new_framework(cluster, new)

    cluster.run(f"backup backup {ADMIN}", new)
    answers = ask_restored(new, cluster.folder / "backup", restored, ["list"])
    require_same(ask(cluster, ["list"]), answers)


def require_old_node_cannot_join(cluster: Deployment, new: Path, has_old_service: bool) -> None:
    """A node with an old service stops. One with only an old protocol waits, and logs why."""
    node = cluster.spawn("node-4", cluster.serve_line(4))
    if has_old_service:
        code, log = node.wait(TIMEOUT), cluster.log("node-4")
        require(code and "start the node with the new program" in log, f"an old node joins: {log}")
    else:
        until("the old node is refused", lambda: "upgrade the older one" in cluster.log("node-4"))
    require(cluster.attempt("status --check", new).returncode == 1, "`status --check` passes")
    node.communicate(timeout=TIMEOUT)


def require_old_node_stops_at_switch(cluster: Deployment, new: Path, old_identity: bytes) -> None:
    """As after a crash between the slot of the switch and the new format number."""
    cluster.await_caught_up()
    cluster.stop(1)
    (cluster.folder / IDENTITY).write_bytes(old_identity)
    refusal = cluster.attempt(cluster.serve_line(1))
    # A snapshot may cover the switch already, or the version of the service may have risen first.
    reasons = r"cannot apply slot|newest snapshot cannot be used|runs version \d+ of the service"
    stops = refusal.returncode and re.search(reasons, refusal.stderr)
    require(stops, f"an old node passes the switch: {refusal.stderr}")
    cluster.start(1, program=new)
    await_health(cluster, new)


def require_old_node_refuses(cluster: Deployment, new: Path) -> None:
    cluster.stop(1)
    refusal = cluster.attempt(cluster.serve_line(1))
    require(refusal.returncode and "ready" not in refusal.stdout, "an old node opens new data")
    print(f"  the old program refuses the upgraded data: {refusal.stderr.strip()}")
    cluster.start(1, program=new)
    await_health(cluster, new)
