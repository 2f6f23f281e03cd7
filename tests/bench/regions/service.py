"""What the experiments need from a cluster, be it of this project or of etcd."""

import json
import re
import subprocess
import time
from abc import ABC, abstractmethod
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import permutations
from pathlib import Path
from typing import Any

from network import Hosts
from nodes import require, until

# Seconds between two readings of the logs. Times come from the logs, and do not depend on this.
POLL_INTERVAL = 0.1


@dataclass(frozen=True)
class Workload:
    """Clients that each send one operation at a time."""

    seconds: float
    clients: int = 1
    # The bytes in a write, if it is not as small as possible.
    size: int = 0
    # The level of reads; `None`: writes.
    reads: str | None = None
    # `None`: one for 64 clients.
    connections: int | None = None
    # In seconds. With large writes, the queue of the clients alone can take longer than 5 s.
    timeout: float = 5
    # After so many seconds, a client of etcd tries the next node. Our clients decide that alone.
    retry_after: float | None = None


class Figures:
    """The result of a workload."""

    def __init__(self, load: subprocess.Popen[str], seconds: float) -> None:
        """Waits for the end of a load that runs for this time."""
        out, errors = load.communicate(timeout=seconds + 120)
        require(out, f"the clients failed: {errors.strip()[-200:]}")
        report = json.loads(out.splitlines()[0])
        require(report.get("operations"), f"no operation succeeded: {out.strip()}")
        self.operations: int = report["operations"]
        self.per_second: float = report["throughput"]
        self.p50_ms: float = report["p50_us"] / 1000
        self.p99_ms: float = report["p99_us"] / 1000
        self.max_ms: float = report["max_us"] / 1000
        self.failed: int = report["failed"] + report.get("busy", 0)


@dataclass(frozen=True)
class Event:
    """A line of a log that matches a pattern."""

    time: float
    node: int
    match: re.Match[str]


class Service(ABC):
    """A cluster with one node on each host. `cleanup` ends its processes."""

    # Patterns of log lines, and their groups.
    STARTED: str
    ELECTED: str  # the round of the ballot
    READY: str
    FOLLOWS: str  # the ballot that the node now follows or leads with; unmatched: none
    LINK: str  # `up` and `peer`
    SNAPSHOT: str  # the size in bytes

    def __init__(self, hosts: Hosts, folder: Path, cleanup: ExitStack) -> None:
        self.hosts, self.folder, self.cleanup = hosts, folder, cleanup

    @abstractmethod
    def start(self, *nodes: int) -> None:
        """Starts nodes at the same time."""

    @abstractmethod
    def kill(self, node: int) -> None:
        """Ends a node with SIGKILL."""

    @abstractmethod
    def time_of(self, line: str) -> float:
        """The Unix time of a log line."""

    @abstractmethod
    def load_command(self, workload: Workload) -> list[str]:
        """A command that reports in the format of `bench -o json`."""

    @abstractmethod
    def history_command(self, history: Path) -> list[str]:
        """A client that records like `torture --history`. It ends with its stdin, or after 8 s."""

    @abstractmethod
    def single_command(self) -> list[str]:
        """A command that writes once, or that runs `true` under a lock."""

    @abstractmethod
    def fill_and_trim(self, entries: int) -> None:
        """Stores entries of 256 bytes, so that a node that is down will need a snapshot."""

    def spawn(self, line: list[str], **options: Any) -> subprocess.Popen[str]:
        pipes: dict[str, Any] = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        process = subprocess.Popen(line, text=True, **(pipes | options))
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def begin(self, workload: Workload) -> subprocess.Popen[str]:
        return self.spawn(self.load_command(workload))

    def measure(self, workload: Workload) -> Figures:
        return Figures(self.begin(workload), workload.seconds)

    def log_file(self, node: int) -> Path:
        return self.folder / f"node-{node}.log"

    def events(self, pattern: str, since: float = 0) -> list[Event]:
        """The matching lines of all nodes, oldest first."""
        events = []
        for node in self.hosts.nodes:
            # The last line can be incomplete.
            for line in self.log_file(node).read_text(errors="replace").split("\n")[:-1]:
                if (match := re.search(pattern, line)) and (at := self.time_of(line)) >= since:
                    events.append(Event(at, node, match))
        return sorted(events, key=lambda event: event.time)

    def await_event(self, pattern: str, since: float = 0) -> Event:
        """The newest matching line."""
        events: list[Event] = until(
            f"a node logs '{pattern}'", lambda: self.events(pattern, since), 120, POLL_INTERVAL
        )
        return events[-1]

    def elections(self, since: float) -> int:
        return len(self.events(self.ELECTED, since))

    def leader(self) -> int:
        """The winner with the highest ballot. A loser can be elected later, for a moment."""
        self.await_event(self.ELECTED)
        return max((int(event.match[1]), event.node) for event in self.events(self.ELECTED))[1]

    def followers(self) -> list[int]:
        return sorted(set(self.hosts.nodes) - {self.leader()})

    def links(self) -> list[Event]:
        """For each link that is up, the line that reported it."""
        started = {event.node: event.time for event in self.events(self.STARTED)}
        newest = {(event.node, event.match["peer"]): event for event in self.events(self.LINK)}
        up = [event for event in newest.values() if event.match["up"]]
        return [event for event in up if event.time >= started.get(event.node, 0)]

    def await_links(self) -> float:
        """Waits until all links are up. Returns the time of the last one."""
        count = len(list(permutations(self.hosts.nodes, 2)))
        until("all links are up", lambda: len(self.links()) == count, interval=POLL_INTERVAL)
        return max(event.time for event in self.links())

    def await_missed(self, node: int) -> None:
        """Waits until the other nodes have only links among themselves."""
        count = len(list(permutations(set(self.hosts.nodes) - {node}, 2)))
        until(
            f"the links to node {node} are down",
            lambda: sum(event.node != node for event in self.links()) <= count,
            interval=POLL_INTERVAL,
        )

    def settle(self) -> None:
        """Waits until all links are up, and all nodes follow the same leader."""

        def all_agree() -> bool:
            newest = {event.node: event.match[1] for event in self.events(self.FOLLOWS)}
            ballots = {newest.get(node) for node in self.hosts.nodes}
            return len(ballots) == 1 and None not in ballots

        self.await_links()
        until("all nodes follow one leader", all_agree, interval=POLL_INTERVAL)
        # A new leader must choose its first slot before it answers.
        time.sleep(1)
