"""Experiments on how well a cluster uses its links."""

import time
from dataclasses import replace

from network import NEAR, Link, SharedLink
from nodes import require
from paxos import allow_size
from service import POLL_INTERVAL, Figures, Service, Workload
from trial import Result, Trial

LOSSY = Link(80, loss=0.01)
SHARED_MBIT = 100
LARGE_BYTES = 500_000
# A throughput counts as lower if it is below this share of another. Smaller differences are noise.
SAME_SHARE = 0.95
# After so many seconds without values on the link, all nodes have them.
QUIET_SECONDS = 2


def lossy(trial: Trial, tcp: str | None) -> Result:
    """`tcp` is the congestion control for etcd; `None`: that of this machine."""
    network = trial.network(LOSSY)
    if tcp:
        network.set_tcp_congestion_control(tcp)
    service = trial.started(network)
    since = time.time()
    figures = service.measure(Workload(trial.scaled(15, 5), clients=512, size=256))
    text = f"{figures.per_second:,.0f}/s, {figures.failed} failed"
    text += f", {service.elections(since)} elections"
    return Result(text, figures.failed == 0, figures.per_second)


def shared_link(trial: Trial) -> Result:
    allow_size(LARGE_BYTES)
    service = trial.started(SharedLink(SHARED_MBIT))
    # A write crosses the link three times: to the leader, and to each follower.
    possible = SHARED_MBIT * 1e6 / 8 / (3 * LARGE_BYTES)
    workload = Workload(trial.scaled(15, 5), clients=4, size=LARGE_BYTES, timeout=20)
    few, few_rate = measure_until_quiet(service, workload)
    many, many_rate = measure_until_quiet(service, replace(workload, clients=16))
    writes = few.operations + many.operations
    copies = service.hosts.bytes_received(service.hosts.client) / (writes * LARGE_BYTES)
    share, failed = few_rate / possible, few.failed + many.failed
    text = f"{few_rate:.1f}/s, {share * 100:.0f} % of the link"
    text += f"; 16 clients: {many_rate:.1f}/s; {copies:.2f} copies, {failed} failed"
    return Result(text, share >= 0.8 and many_rate >= SAME_SHARE * few_rate and failed == 0)


def measure_until_quiet(service: Service, workload: Workload) -> tuple[Figures, float]:
    """Also returns the writes per second that reach every node. Clients wait only for a quorum, so
    their own rate is higher while a follower falls behind."""
    figures = service.measure(workload)
    hosts, ended = service.hosts, time.monotonic()
    busy_until, before = ended, hosts.bytes_received(hosts.client)
    while time.monotonic() < busy_until + QUIET_SECONDS:
        require(time.monotonic() < ended + 120, "the link does not become quiet")
        time.sleep(POLL_INTERVAL)
        received = hosts.bytes_received(hosts.client)
        if received - before > LARGE_BYTES / 10:
            busy_until = time.monotonic()
        before = received
    seconds = figures.operations / figures.per_second + busy_until - ended
    return figures, figures.operations / seconds


def snapshot(trial: Trial) -> Result:
    """Measures from the first link of a lagging node until it has stored the snapshot."""
    link = Link(80, mbit=5)
    network = trial.network(NEAR)
    service = trial.started(network)
    node = service.followers()[0]
    service.kill(node)
    service.fill_and_trim(40_000)
    network.set_between(network.nodes, link)
    service.begin(Workload(10, clients=64))
    before, since = network.bytes_received(node), time.time()
    service.start(node)
    fetched = service.await_event(service.SNAPSHOT, since)
    size = int(fetched.match[1])
    copies = (network.bytes_received(node) - before) / size
    connected = min(event.time for event in service.events(service.LINK, since))
    share = size * 8 / (fetched.time - connected) / (link.mbit * 1e6)
    text = f"{size / 1e6:.1f} MB sent {copies:.2f} times, at {share * 100:.0f} % of the link"
    return Result(text, copies <= 1.2 and share >= 0.8)


def transport(
    trial: Trial, link: Link | None, clients: int, size: int, settings: dict[str, str | int]
) -> Result:
    """Throughput with other settings than the defaults. Without `link`, all share one."""
    allow_size(size)
    hosts = trial.network(link) if link else SharedLink(SHARED_MBIT)
    paxos = trial.paxos(hosts)
    for node in hosts.nodes:
        paxos.configure(node, **settings)
    paxos.start(*hosts.nodes)
    paxos.settle()
    since = time.time()
    figures = paxos.measure(Workload(trial.scaled(10, 3), clients, size, timeout=20))
    digits = 1 if figures.per_second < 100 else 0
    text = f"{figures.per_second:,.{digits}f}/s, p99 {figures.p99_ms:,.0f} ms"
    for count, name in (figures.failed, "failed"), (paxos.elections(since), "elections"):
        if count:
            text += f", {count} {name}"
    return Result(text, True)
