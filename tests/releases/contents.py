"""Fills a cluster with everything that an upgrade must keep."""

import re
import tomllib

from deployment import ADMIN, PATIENT, Deployment, Failed, until

# The members at the end: voters 1, 2 and 6, witness 4, read replicas 5 and 7. Node 3 is removed.
MEMBERS = (1, 2, 4, 5, 6, 7)
WITNESS = 4


def fill(cluster: Deployment) -> list[str]:
    """Creates, fills and stops a cluster. Returns command lines that show its contents."""
    app = cluster.program.name
    write = {"counter": write_counters, "lock": write_locks, "chat": write_messages}[app]
    cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS --witnesses ADDRESS --read-replicas ADDRESS")
    cluster.configure(segment_bytes=4096)
    cluster.start(1, 2, 3, 4, 5)
    lines = write(cluster, "snapshot")
    cluster.run(f"members remove 3 {ADMIN}")
    cluster.stop(3)
    # The log is trimmed below the older of two snapshots.
    for name in ("first", "second"):
        write_one(cluster, name)
        cluster.run(f"snapshot now {ADMIN}")

    for node, role in ((6, "voter"), (7, "read-replica")):
        cluster.run(f"members add ADDRESS --role {role} {ADMIN}")
        cluster.start(node)
    cluster.await_caught_up()
    lines += write(cluster, "tail")
    for node in (5, 2):
        cluster.stop(node)
        write_one(cluster, f"without-{node}")
    cluster.kill_all()

    # New holders come last, because a list would show their process ids.
    acquisitions = [f"acquire {name}-free" for name in ("snapshot", "tail") if app == "lock"]
    return [listing(cluster), *lines, listing(cluster), *acquisitions]


def listing(cluster: Deployment) -> str:
    return "history marks --read linearizable" if cluster.program.name == "chat" else "list"


def await_contents(cluster: Deployment) -> None:
    """Waits until every replica has all contents, so that stale reads return them too."""
    for node in tomllib.loads(cluster.file.read_text())["node"]:
        if node["id"] != WITNESS:
            cluster.run(f"{listing(cluster)} --via {node['address']} {PATIENT}")


def write_one(cluster: Deployment, name: str) -> None:
    command = {"counter": "incr", "lock": "acquire --ttl 24h", "chat": "say marks"}
    cluster.run(f"{command[cluster.program.name]} {name} {PATIENT}")


def write_counters(cluster: Deployment, name: str) -> list[str]:
    cluster.run(f"set {name} 40 {PATIENT}")
    first, second = unused_request_ids(cluster)
    increment = f"incr {name} --by 2 --request-id {first}"
    refused = f"set {name} 0 --if-value 43 --request-id {second}"
    cluster.run(f"{increment} {PATIENT}")
    cluster.run(f"{refused} {PATIENT}", code=1)
    # From now on, both requests would change the counter if they ran again.
    cluster.run(f"incr {name} {PATIENT}")
    if "not available with --cluster" not in cluster.run("bench --help"):
        cluster.run(
            f"bench --cluster cluster.toml --clients 1 --duration 20ms --payload 9 {PATIENT}"
        )
    return [increment, refused, f"get {name}", f"watch {name} --count 1"]


def unused_request_ids(cluster: Deployment) -> list[str]:
    """The next request ids of two new sessions. Only a killed client leaves its sessions open."""
    cluster.run(f"set bench 0 {PATIENT}")
    bench = cluster.spawn("bench", f"bench --cluster cluster.toml --clients 2 {PATIENT}")
    until("both sessions are open", lambda: int(cluster.run(f"get bench {PATIENT}")) > 2)
    bench.kill()
    bench.wait()
    ids = []
    for session in range(24, 0, -1):
        refusal = cluster.attempt(f"incr --request-id {session}:999999 {PATIENT}").stderr
        if expected := re.search(r"expect\D*(\d+)", refusal):
            ids.append(f"{session}:{expected[1]}")
        if len(ids) == 2:
            return ids
    raise Failed("the sessions of the killed client were not found")


def write_locks(cluster: Deployment, name: str) -> list[str]:
    acquire = f"acquire {name} --ttl 24h {PATIENT}"
    closed = cluster.json(acquire)["session"]
    cluster.run(f"release --session {closed} {PATIENT}")
    cluster.run(f"run {name}-free {PATIENT} -- true")
    held = cluster.json(acquire)
    cluster.spawn(f"waiter-{name}", acquire)
    until("a client waits", lambda: cluster.json(f"show {name} {PATIENT}")["waiting"])
    # Clients of 24bdc03 leave their session open after an error, so it stores these replies.
    cluster.run(f"renew --session {closed} {PATIENT}", code=1)
    cluster.run(f"renew --session {held['session']} {ADMIN}", code=77)
    return [
        f"show {name}",
        f"show {name}-free",
        f"queue {name}",
        f"watch {name} --count 1",
        f"fence check {name} {held['token']}",
        f"renew --session {closed}",
        f"renew --session {held['session']}",
        f"release --session {held['session']}",
    ]


def write_messages(cluster: Deployment, name: str) -> list[str]:
    cluster.run(f"say {name} hello {PATIENT}")
    cluster.run(f"say {name} grüße {ADMIN}")
    return [f"history {name}", f"tail {name}", "rooms"]
