"""Failovers of real processes on two networks of `leadership report`, which compares them with
virtual time."""

import os
import random
import time
from functools import partial
from pathlib import Path

from network import CUT, Link, Network
from nodes import require
from paxos import Paxos
from schedule import Demand, Job, run_jobs
from trial import Result, Setup, Trial

# The links of two presets of the laboratory. The forwarder has no jitter, so each round trip
# includes the mean of it.
NETWORKS = {
    "three-zones": {(1, 2): Link(1.5, 1e-4), (1, 3): Link(2, 1e-4), (2, 3): Link(2.5, 1e-4)},
    "three-regions": {(1, 2): Link(62, 1e-3), (1, 3): Link(82, 1e-3), (2, 3): Link(142, 1e-3)},
}
ORDERS = ["random", "ranked"]
SUSPECTED = "was silent for"
# A leader has adapted its lease within this time.
WARM_UP_SECONDS = 3


def record_failovers(setup: Setup, file: Path) -> str:
    """Writes a file like `apps/leadership/real-processes.csv`."""
    jobs = [
        Job(f"{name},{order}", partial(failovers, name=name, order=order), Demand.QUIET)
        for name in NETWORKS
        for order in ORDERS
    ]
    results = run_jobs(setup, jobs)
    for result in results.values():
        require(result.is_met, result.text)
    method = (
        "# Three nodes of counter with the adaptive detector, each in a network namespace, on"
        f" {os.cpu_count()} processors: tests/bench/regions/run --laboratory."
    )
    rows = [f"{job.name},{times}" for job in jobs for times in results[job.name].text.split()]
    file.write_text("\n".join([method, "network,campaigns,suspected_ms,elected_ms", *rows, ""]))
    return f"{len(rows)} failovers are in {file}"


def failovers(trial: Trial, name: str, order: str) -> Result:
    """The milliseconds from each failure of a host to the first suspicion and to the election."""
    network = trial.network(Link(0))
    connect(network, name)
    service = trial.paxos(network)
    for node in network.nodes:
        service.configure(node, campaigns=order)
    service.start(*network.nodes)
    service.settle()
    times = []
    for number in range(trial.scaled(60, 3)):
        leader = network.nodes[number % len(network.nodes)]
        times.append(fail_host(network, service, leader))
        connect(network, name)
        service.start(leader)
        service.settle()
    return Result(" ".join(times), True)


def fail_host(network: Network, service: Paxos, leader: int) -> str:
    if service.leader() != leader:
        service.cluster.run("leader", "transfer", str(leader), *service.as_admin)
    time.sleep(WARM_UP_SECONDS + random.random())
    require(service.leader() == leader, f"node {leader} has lost its leadership without a fault")
    failed = time.time()
    network.set_to_nodes(leader, CUT)
    service.kill(leader)
    service.await_event(service.READY, failed)
    firsts = [service.events(pattern, failed)[0] for pattern in (SUSPECTED, service.ELECTED)]
    return ",".join(f"{(event.time - failed) * 1000:.0f}" for event in firsts)


def connect(network: Network, name: str) -> None:
    for pair, link in NETWORKS[name].items():
        network.set_between(pair, link)
