"""A cluster of `counter` or `lock` on separate hosts."""

import json
import os
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

from network import Hosts, address
from nodes import FileCluster, require
from service import Service, Workload

PORT = 7400
# The longest name of a counter. Larger commands need padding.
NAME_BYTES_MAX = 256


class Paxos(Service):
    STARTED = "read the log"
    ELECTED = r"led by (\d+)\S+ a phase 1 quorum has promised"
    READY = "the first slot of its leadership is chosen"
    FOLLOWS = r"leadership changed: (?:led by (\S+)|no leader)"
    LINK = r"link (?:(?P<up>up)|down:.*) to=n(?P<peer>\d+)"
    SNAPSHOT = r"snapshot fetched.* bytes=(\d+)"

    def __init__(self, binary: Path, hosts: Hosts, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(hosts, folder, cleanup)
        addresses = [f"{address(node)}:{PORT}" for node in hosts.nodes]
        self.cluster = FileCluster(binary, folder, addresses=addresses)
        self.as_admin = self.cluster.as_admin
        cleanup.callback(self.cluster.close)

    def configure(self, node: int, **settings: str | int) -> None:
        """Writes the settings that a node reads at its next start."""
        lines = [f"{key} = {json.dumps(value)}\n" for key, value in settings.items()]
        (self.cluster.node_folders[node] / "settings.toml").write_text("".join(lines))

    def start(self, *nodes: int) -> None:
        for node in nodes:
            with self.hosts.inside(node):
                self.cluster.serve(node)
        for node in nodes:
            is_ready = self.cluster.await_ready(node)
            require(is_ready, f"node {node} does not start: {self.cluster.log_tail(node)}")

    def kill(self, node: int) -> None:
        self.cluster.kill(node)

    def time_of(self, line: str) -> float:
        return datetime.strptime(line.split()[0], "%Y-%m-%dT%H:%M:%S.%f%z").timestamp()

    def command(self, *words: object) -> list[str]:
        return list(self.cluster.command(*map(str, words)))

    def load_command(self, workload: Workload) -> list[str]:
        words = ["--clients", workload.clients, "--timeout", f"{workload.timeout}s"]
        words += ["--duration", f"{workload.seconds * 1000:.0f}ms"]
        if workload.size > NAME_BYTES_MAX:
            words += ["--payload", workload.size]
        elif workload.size:
            words += ["--counters", 2, "--name-bytes", workload.size]
        if workload.reads:
            words += ["--reads", workload.reads]
        if workload.connections:
            words += ["--connections", workload.connections]
        return self.command("bench", "-o", "json", *words)

    def history_command(self, history: Path) -> list[str]:
        return self.command("torture", "--clients", 1, "--until-stdin-closes", "--history", history)

    def single_command(self) -> list[str]:
        if Path(self.cluster.binary).name == "lock":
            return [*self.command("run", "job"), "--", "true"]
        return self.command("incr", "hits")

    def fill_and_trim(self, entries: int) -> None:
        words = f"bench --clients 1024 --counters {entries} --name-bytes {NAME_BYTES_MAX}".split()
        seconds = 1
        # Each run begins with the first counter.
        while self.cluster.run_json(*words, "--duration", f"{seconds}s")["operations"] < entries:
            seconds *= 2
        # The log is trimmed below the older of two snapshots.
        for _ in range(2):
            self.cluster.run("incr", "hits")
            for node in self.cluster.running:
                self.cluster.run("snapshot", "now", "--node", str(node), *self.as_admin)

    def lease(self) -> str:
        """The last length that a node has logged."""
        changes = self.events(r"leases last (\S+)")
        return changes[-1].match[1] if changes else "unchanged"

    def await_lease_change(self) -> None:
        self.await_event("leases last")


def allow_size(size: int) -> None:
    """Nodes and clients that start after this call can handle writes of this size."""
    if size > NAME_BYTES_MAX:
        os.environ["PAXOS_PADDED_COMMANDS"] = "1"
