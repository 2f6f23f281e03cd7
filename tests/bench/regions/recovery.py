"""Experiments on the time that a cluster needs after a fault."""

import json
import math
import time
from pathlib import Path
from statistics import median

from network import CUT, Link
from nodes import require, until
from service import Figures, Service, Workload
from trial import Result, Trial

# Longer than the idle timeout of a link.
PARTITION_SECONDS = 7
# Linux sends a host 6 ICMP errors at once, and then one per second.
ICMP_REFILL_SECONDS = 6


def links(trial: Trial, round_trip_ms: int) -> Result:
    link = Link(round_trip_ms)
    network = trial.network(link)
    service = trial.started(network)
    seconds = {"start": service.await_links() - service.await_event(service.STARTED).time}

    node = service.followers()[0]
    service.kill(node)
    service.await_missed(node)
    since = time.time()
    service.start(node)
    started = service.await_event(service.STARTED, since).time
    seconds["restart"] = service.await_links() - started

    network.set_to_nodes(node, CUT)
    time.sleep(PARTITION_SECONDS)
    service.await_missed(node)
    healed = time.time()
    network.set_to_nodes(node, link)
    seconds["partition"] = service.await_links() - healed

    trips = {name: value * 1000 / round_trip_ms for name, value in seconds.items()}
    text = ", ".join(f"{name} {value:.1f} RT" for name, value in trips.items())
    return Result(text, max(trips.values()) <= 10)


def isolated_leader(trial: Trial) -> Result:
    """How long a client waits for its first answer after the next leader is ready."""
    link = Link(30)
    network = trial.network(link, clients=link)
    service = trial.started(network)
    faults = {"both ways": (CUT, CUT), "outgoing": (CUT, link), "incoming": (link, CUT)}
    waits = {}
    for name, (outgoing, incoming) in faults.items():
        client = TimedClient(service, trial.folder / f"{name}.jsonl")
        time.sleep(2)
        leader, since = service.leader(), time.time()
        for follower in service.followers():
            network.set_direction(leader, follower, outgoing)
            network.set_direction(follower, leader, incoming)
        ready = service.await_event(service.READY, since).time
        time.sleep(1)
        answers = client.finish()
        require(answers and answers[0] < since, "the client had no answer before the fault")
        waits[name] = min((at - ready for at in answers if at > ready), default=math.inf)
        network.set_to_nodes(leader, link)
        # A node of etcd that returns can cause a further election.
        time.sleep(4)
        service.settle()
    text = ", ".join(f"{name} {wait:.2f} s" for name, wait in waits.items())
    return Result(text, max(waits.values()) <= 0.15)


def killed_leader(trial: Trial, limits_icmp: bool, wait_max_ms: int) -> Result:
    """The longest wait of clients that have four connections on the host of each follower."""
    network = trial.network(Link(0.2))
    if not limits_icmp:
        for node in network.nodes:
            with network.inside(node):
                Path("/proc/sys/net/ipv4/icmp_ratelimit").write_text("0")
    service = trial.started(network)
    workload = Workload(2.5, clients=4, connections=4, retry_after=0.1)
    waits: list[float] = []
    for _ in range(trial.scaled(5, 2)):
        if waits and limits_icmp and not trial.uses_etcd:
            time.sleep(ICMP_REFILL_SECONDS)
        loads = []
        for follower in service.followers():
            with network.inside(follower):
                loads.append(service.begin(workload))
        time.sleep(2)
        leader, killed = service.leader(), time.time()
        service.kill(leader)
        for load in loads:
            figures = Figures(load, workload.seconds)
            service.await_event(service.ELECTED, killed)
            outage = service.events(service.ELECTED, killed)[0].time - killed
            require(figures.max_ms / 1000 > outage / 2, "the clients began after the fault")
            waits.append(math.inf if figures.failed else figures.max_ms)
        service.start(leader)
        service.settle()
    text = f"median {median(waits):.0f} ms, {min(waits):.0f} to {max(waits):.0f} ms"
    return Result(text, median(waits) <= wait_max_ms)


class TimedClient:
    """A client whose answers have times that can be compared with those in the logs."""

    def __init__(self, service: Service, history: Path) -> None:
        self.history = history
        self.process = service.spawn(service.history_command(history))
        # The times in a history count from its creation. It is buffered, and stays empty at first.
        until("the client starts", history.exists)
        created = history.stat()
        require(created.st_size == 0, "the start of the history was missed")
        self.origin = created.st_mtime

    def finish(self) -> list[float]:
        """Ends the client, and returns the Unix times of its answers."""
        _, errors = self.process.communicate(timeout=60)
        require(self.process.returncode == 0, errors)
        lines = map(json.loads, self.history.read_text().splitlines())
        return [self.origin + line["time"] / 1e9 for line in lines if line["type"] == "ok"]
