"""Fills a cluster with everything that an upgrade must keep."""

import json
import re
import tomllib
from typing import Any

from deployment import ADMIN, PATIENT, Deployment, Failed, until
from followers import Follower, add_base

# The members at the end: voters 1, 2 and 6, witness 4, read replicas 5 and 7. Node 3 is removed.
MEMBERS = (1, 2, 4, 5, 6, 7)
WITNESS = 4
# The changes of the lease after the snapshot, which has a lease of 150 ms.
LEASES_IN_TAIL = {"lock": ["200ms"], "chat": ["auto", "none"]}
WITH_DATABASE = ("disk_kv", "sql")
# These apps get a continuous backup: one with its state in memory, and one with exports.
FOLLOWED = ("chat", "sql")
EXIT_DENIED = 77


def fill(cluster: Deployment) -> list[str]:
    """Creates, fills and stops a cluster. Returns command lines that show its contents."""
    app = cluster.program.name
    cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS --witnesses ADDRESS --read-replicas ADDRESS")
    cluster.configure(segment_bytes=4096)
    if app in WITH_DATABASE:
        # Otherwise a node keeps the log after an export, and a new node would import none.
        for node in (1, 2, 3, 5):
            cluster.settings(node).write_text("catch_up_bytes = 1\n")
    cluster.start(1, 2, 3, 4, 5)
    create_table(cluster)
    follower = Follower(cluster) if is_followed(cluster) else None
    lines = write(cluster, "snapshot")
    if follower:
        follower.stop()
        add_base(cluster)
        follower = Follower(cluster)
    if cluster.is_since("0.3.0"):
        for node in (2, WITNESS):
            cluster.rejoin(node)
    cluster.run(f"members remove 3 {ADMIN}")
    cluster.stop(3)
    # The log is trimmed below the older of two snapshots.
    for name in ("first", "second"):
        write_one(cluster, name)
        if follower:
            # It may still look for another source, and a trim would leave it a gap.
            follower.await_command(name)
        cluster.run(f"snapshot now {ADMIN}")

    for node, role in ((6, "voter"), (7, "read-replica")):
        cluster.run(f"members add ADDRESS --role {role} {ADMIN}")
        cluster.start(node)
    cluster.await_caught_up()
    lines += write(cluster, "tail")
    if cluster.is_since("0.2.0"):
        lines += ["keys show", "lease show"]
    for node in (5, 2):
        cluster.stop(node)
        write_one(cluster, f"without-{node}")
    if follower:
        follower.await_command("without-2")
    cluster.kill_all()

    # New holders come last, because a list would show their process ids.
    acquisitions = [f"acquire {name}-free" for name in ("snapshot", "tail") if app == "lock"]
    return [listing(cluster), *lines, listing(cluster), *acquisitions]


def is_followed(cluster: Deployment) -> bool:
    return cluster.program.name in FOLLOWED and cluster.is_since("0.3.0")


def write(cluster: Deployment, name: str) -> list[str]:
    """Writes the contents of the snapshot or the tail. Returns command lines that show them."""
    lines = {
        "counter": write_counters,
        "lock": write_locks,
        "chat": write_messages,
        "disk_kv": write_entries,
        "sql": write_rows,
    }[cluster.program.name](cluster, name)
    if cluster.is_since("0.2.0"):
        write_settings(cluster, name)
        lines += write_with_keys(cluster, name)
    if cluster.program.name == "chat" and cluster.is_since("0.3.0"):
        lines += write_private_rooms(cluster, name)
    if cluster.program.name == "sql" and cluster.is_since("0.4.0"):
        lines += write_computed_rows(cluster, name)
    return lines


def write_with_keys(cluster: Deployment, name: str) -> list[str]:
    """Uses idempotency keys, and the commands of version 2 of the services."""
    return {
        "counter": write_keyed_counters,
        "lock": write_keyed_locks,
        "chat": write_keyed_messages,
        "disk_kv": write_keyed_entries,
        "sql": write_keyed_rows,
    }[cluster.program.name](cluster, name)


def write_settings(cluster: Deployment, name: str) -> None:
    limit, leases = {
        "snapshot": ("--lifetime 720h", ["150ms"]),
        "tail": ("--size 64MiB", LEASES_IN_TAIL.get(cluster.program.name, [])),
    }[name]
    cluster.run(f"keys set {limit} {ADMIN}")
    for lease in leases:
        cluster.run(f"lease set {lease} {ADMIN}")


def call(kind: str, variant: str, **fields: object) -> str:
    """The command line of a command or a query."""
    return f"{kind} {as_word({variant: fields})}"


def statement(kind: str, sql: str, *params: object) -> str:
    """Like `call`, for the app sql."""
    return f"{kind} {as_word({'sql': sql, 'params': params})}"


def as_word(value: object) -> str:
    """JSON without blanks, at which a command line would be split."""
    return json.dumps(value, separators=(",", ":")).replace(" ", r"\u0020")


def run_keyed(cluster: Deployment, key: str, command: str, other: str) -> list[str]:
    """Runs a command with one key as two identities. Returns their repeats, and a misuse."""
    lines = [f"{command} --idempotency-key {key} --identity {who}" for who in ("client", "admin")]
    first, second = lines
    cluster.run(f"{first} {PATIENT}")
    # The second comparison finds the value of the first, which is a failure since 0.6.0.
    differs = "CompareAndSet" in command and cluster.is_since("0.6.0")
    cluster.run(f"{second} {PATIENT}", code=1 if differs else 0)
    return [*lines, f"{other} --idempotency-key {key}"]


def listing(cluster: Deployment) -> str:
    return {
        "chat": "history marks --read linearizable",
        "disk_kv": call("query", "Range", **{"from": "", "to": None, "limit": 1000}),
        "sql": statement("query", "SELECT key, value FROM entries ORDER BY key"),
    }.get(cluster.program.name, "list")


def entries_in(answer: Any) -> dict[str, str]:
    """The keys and values in the answer of a database to its `listing`."""
    return dict(answer["rows"] if isinstance(answer, dict) else answer)


def create_table(cluster: Deployment) -> None:
    """Gives sql the table of its `listing`. Other apps need none."""
    if cluster.program.name == "sql":
        line = statement("command", "CREATE TABLE entries (key TEXT PRIMARY KEY, value TEXT)")
        cluster.run(f"{line} {PATIENT}")


def await_contents(cluster: Deployment) -> None:
    """Waits until every replica has all contents, so that stale reads return them too."""
    for node in tomllib.loads(cluster.file.read_text())["node"]:
        if node["id"] != WITNESS:
            cluster.run(f"{listing(cluster)} --via {node['address']} {PATIENT}")


def write_one(cluster: Deployment, name: str) -> None:
    line = {
        "counter": f"incr {name}",
        "lock": f"acquire --ttl 24h {name}",
        "chat": f"say marks {name}",
        "disk_kv": call("command", "Append", key=name, value="once"),
        "sql": statement("command", "INSERT INTO entries VALUES (?, 'once')", name),
    }[cluster.program.name]
    cluster.run(f"{line} {PATIENT}")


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


def write_keyed_counters(cluster: Deployment, name: str) -> list[str]:
    cluster.run(f"set {name}-deleted 5 {PATIENT}")
    cluster.run(f"delete {name}-deleted {PATIENT}")
    increment, other = (call("command", "Incr", name=f"{name}-keyed", by=by) for by in (3, 4))
    return [*run_keyed(cluster, name, increment, other), f"get {name}-deleted"]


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
    cluster.run(f"renew --session {held['session']} {ADMIN}", code=EXIT_DENIED)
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


def write_keyed_locks(cluster: Deployment, name: str) -> list[str]:
    session = cluster.json(f"acquire {name}-amended --ttl 12h {PATIENT}")["session"]
    day, zero = ({"secs": seconds, "nanos": 0} for seconds in (86_400, 0))
    cluster.run(f"{call('command', 'Amend', session=session, ttl=day, command=name)} {PATIENT}")
    client = {"host": "host", "user": "user", "process": 1, "command": name}
    opening = call("command", "Open", times={"ttl": day, "grace": zero}, client=client)
    other = call("command", "Close", session=session)
    return [*run_keyed(cluster, name, opening, other), f"show {name}-amended"]


def write_messages(cluster: Deployment, name: str) -> list[str]:
    cluster.run(f"say {name} hello {PATIENT}")
    cluster.run(f"say {name} grüße {ADMIN}")
    return [f"history {name}", f"tail {name}", "rooms"]


def write_keyed_messages(cluster: Deployment, name: str) -> list[str]:
    deleted, reused = f"{name}-deleted", f"{name}-reused"
    for room in (deleted, reused):
        cluster.run(f"say {room} before {PATIENT}")
        cluster.run(f"delete {room} {PATIENT}")
    say = call("command", "Say", room=reused, lines=[{"said_at": 1, "text": "after"}])
    repeats = run_keyed(cluster, name, say, call("command", "Delete", room=reused))
    numbers = call("query", "History", room=deleted, span={"After": 0}, limit=9)
    return [*repeats, f"history {reused}", numbers]


def write_private_rooms(cluster: Deployment, name: str) -> list[str]:
    """The identity `client` is a member of the first room, and was removed from the second."""
    own, closed = f"{name}-own", f"{name}-closed"
    for room in (own, closed):
        cluster.run(f"invite {room} bob {PATIENT}")
        cluster.run(f"say {room} secret {PATIENT}")
    cluster.run(f"remove {closed} client {ADMIN}")
    say = call("command", "Say", room=closed, lines=[{"said_at": 1, "text": "denied"}])
    denied = f"{say} --idempotency-key {closed}"
    cluster.run(f"{denied} {PATIENT}", code=EXIT_DENIED)
    reads = [f"{command} {room}" for command in ("who", "history") for room in (own, closed)]
    return [*reads, f"who {closed} --identity admin", f"history {closed} --identity admin", denied]


def write_entries(cluster: Deployment, name: str) -> list[str]:
    deleted = f"{name}-deleted"
    for line in (
        call("command", "Put", key=name, value="hello"),
        call("command", "CompareAndSet", key=name, expected="hello", value="grüße"),
        # This value exceeds a page of the database and a segment of the log.
        call("command", "Put", key=f"{name}-large", value=name * 1100),
        call("command", "Put", key=deleted, value="hello"),
        call("command", "Delete", key=deleted),
    ):
        cluster.run(f"{line} {PATIENT}")
    return [call("query", "Get", key=key) for key in (name, deleted)]


def write_keyed_entries(cluster: Deployment, name: str) -> list[str]:
    key = f"{name}-keyed"
    swap = call("command", "CompareAndSet", key=key, expected=None, value="once")
    return run_keyed(cluster, name, swap, call("command", "Delete", key=key))


def write_rows(cluster: Deployment, name: str) -> list[str]:
    """Uses each type of value, and each kind of object that an export has."""
    schema = f"""
        CREATE TABLE {name} (id INTEGER PRIMARY KEY AUTOINCREMENT, value, at DEFAULT (unixepoch()));
        CREATE INDEX {name}_by_value ON {name} (value);
        CREATE TABLE {name}_deleted (id PRIMARY KEY) WITHOUT ROWID;
        CREATE TRIGGER {name}_on_delete AFTER DELETE ON {name}
            BEGIN INSERT INTO {name}_deleted VALUES (old.id); END;
        CREATE VIEW {name}_types AS SELECT id, typeof(value) FROM {name}
    """
    insert = f"INSERT INTO {name} (value) VALUES (?), (?), (?), (?), (?), (random()), ('last')"
    for line in (
        statement("command", " ".join(schema.split())),
        statement("command", insert, None, -7, 0.1, "grüße", {"blob": "AP8="}),
        statement("command", f"DELETE FROM {name} WHERE value = 'last'"),
        # This value exceeds a page of the database and a segment of the log.
        statement("command", f"INSERT INTO {name} (id, value) VALUES (0, ?)", name * 1100),
    ):
        cluster.run(f"{line} {PATIENT}")
    return [
        statement("query", f"SELECT * FROM {name} WHERE id > 0"),
        statement("query", f"SELECT length(value), substr(value, -9) FROM {name} WHERE id = 0"),
        statement("query", f"SELECT * FROM {name}_types, {name}_deleted ORDER BY 1"),
        # The number of the deleted row is not used again.
        statement("command", f"INSERT INTO {name} (value) VALUES (1) RETURNING id"),
    ]


def write_computed_rows(cluster: Deployment, name: str) -> list[str]:
    """Uses a parameter by name and mathematical functions, in a script with a transaction."""
    table = f"{name}_computed"
    create = f"BEGIN; CREATE TABLE {table} (root, sine, logarithm); COMMIT"
    insert = f"INSERT INTO {table} VALUES (sqrt(:x), sin(:x), ln(:x))"
    cluster.run(f"{statement('command', create)} {PATIENT}")
    cluster.run(f"command {as_word({'sql': insert, 'named': {'x': 2}})} {PATIENT}")
    return [statement("query", f"SELECT * FROM {table}")]


def write_keyed_rows(cluster: Deployment, name: str) -> list[str]:
    upsert = "INSERT INTO entries VALUES (?, 'x') ON CONFLICT DO UPDATE SET value = value || 'x'"
    append = statement("command", f"{upsert} RETURNING value", f"{name}-keyed")
    return run_keyed(cluster, name, append, statement("command", "DELETE FROM entries"))
