"""Experiments on whether the right leader stays in office."""

import time
from itertools import combinations

from network import Link
from nodes import Torture, until
from paxos import Paxos
from service import POLL_INTERVAL, Figures, Service, Workload
from trial import Result, Trial

# The round trips in ms between three regions, and within each.
CONTINENTS = [[2, 90, 250], [90, 2, 160], [250, 160, 2]]
TORTURE_CLIENTS = 16
# More writes than these clients have under way or in the buffer of their history.
WRITES_PER_STEP = 80


def clean(trial: Trial, round_trip_ms: int) -> Result:
    return watch(trial.started(trial.network(Link(round_trip_ms))), trial.scaled(50, 10))


def follower_down(trial: Trial) -> Result:
    service = trial.started(trial.network(Link(150, loss=0.01)))
    service.kill(service.followers()[0])
    return watch(service, trial.scaled(600, 10))


def continents(trial: Trial, regions: list[int], loss: float) -> Result:
    """`regions` has the region of each node. The clients are in region 0."""
    network = trial.network(Link(0), nodes=len(regions))
    for (one, here), (other, there) in combinations(enumerate([*regions, 0], 1), 2):
        network.set_between([one, other], Link(CONTINENTS[here][there], loss))
    return watch(trial.started(network), trial.scaled(50, 10))


def jump(trial: Trial) -> Result:
    network = trial.network(Link(2), clients=Link(10))
    service = trial.started(network)
    phases, seconds = [200, 2, 200, 2], trial.scaled(15, 4)
    workload = Workload((len(phases) + 1) * seconds)
    since, load = time.time(), service.begin(workload)
    for round_trip_ms in phases:
        time.sleep(seconds)
        network.set_between(network.nodes, Link(round_trip_ms))
    return verdict(Figures(load, seconds), service.elections(since), workload)


def placement(trial: Trial) -> Result:
    """Node 2 is preferred, node 3 is beside it, and node 1 is far from them and the clients."""
    network = trial.network(Link(2), clients=Link(2))
    network.set_to_nodes(1, Link(60))
    network.set_between([1, network.client], Link(60))
    paxos = trial.paxos(network)
    paxos.configure(2, priority=2)
    paxos.configure(3, priority=1)
    paxos.start(*network.nodes)
    paxos.settle()

    def await_preferred() -> None:
        until("the preferred node leads", lambda: paxos.leader() == 2, interval=POLL_INTERVAL)

    await_preferred()
    time.sleep(1)
    killed = time.time()
    paxos.kill(2)
    paxos.await_event(paxos.ELECTED, killed)
    paxos.start(2)
    restarted = time.time()
    await_preferred()
    seconds = time.time() - restarted
    time.sleep(trial.scaled(30, 5))
    figures = paxos.measure(Workload(1))
    leaders = [event.node for event in paxos.events(paxos.ELECTED, killed)]
    text = f"leaders {leaders}, back after {seconds:.1f} s, p50 {figures.p50_ms:.0f} ms"
    return Result(text, leaders == [3, 2])


def rolling_upgrade(trial: Trial) -> Result:
    """Clients of the old release write while the nodes are replaced one by one."""
    assert trial.setup.old_programs
    # The nodes of release 056cc99 cannot reliably connect to each other from afar.
    network = trial.network(Link(2))
    paxos = Paxos(trial.setup.old_programs / "counter", network, trial.folder, trial.cleanup)
    paxos.start(*network.nodes)
    paxos.settle()
    network.set_between(network.nodes, Link(100))
    torture = Torture(paxos.cluster, TORTURE_CLIENTS)
    trial.cleanup.callback(torture.close)
    paxos.cluster.binary = str(trial.setup.programs / "counter")
    slowest = 0.0
    for node in network.nodes:
        paxos.cluster.stop(node)
        paxos.await_missed(node)
        since = time.time()
        paxos.start(node)
        slowest = max(slowest, paxos.await_links() - since)
        await_writes(torture)
        time.sleep(trial.scaled(10, 1))
    paxos.await_lease_change()
    text = f"{torture.check()} writes, each once; links within {slowest:.1f} s"
    return Result(f"{text}; lease {paxos.lease()}", True)


def await_writes(torture: Torture) -> None:
    goal = torture.acknowledged() + WRITES_PER_STEP
    until("writes are acknowledged", lambda: torture.acknowledged() >= goal, 120, POLL_INTERVAL)


def watch(service: Service, seconds: int) -> Result:
    since, workload = time.time(), Workload(seconds)
    return verdict(service.measure(workload), service.elections(since), workload)


def verdict(figures: Figures, elections: int, workload: Workload) -> Result:
    text = f"{elections} elections, {figures.failed} failed in {workload.seconds} s"
    text += f"; p50 {figures.p50_ms:.0f} ms, max {figures.max_ms:.0f} ms"
    return Result(text, elections == 0 and figures.failed == 0)
