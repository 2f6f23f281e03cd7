"""The rows of the two tables, and their output as Markdown."""

from dataclasses import dataclass
from functools import partial

import latency
import recovery
import stability
import throughput
from network import Link
from nodes import info
from schedule import Demand, Job, run_jobs
from trial import Experiment, Result, Setup

STABLE = "no election, no failure"


@dataclass(frozen=True)
class Row:
    name: str
    network: str
    goal: str
    experiment: Experiment
    demand: Demand = Demand.QUIET
    has_etcd: bool = True
    # The goal includes this multiple of the throughput of etcd.
    times_etcd: float | None = None

    def verdict(self, own: Result, etcd: Result | None) -> str:
        if not own.is_met:
            return "missed"
        if not self.times_etcd:
            return "met"
        if not (own.per_second and etcd and etcd.per_second):
            return "not compared"
        return "met" if own.per_second >= self.times_etcd * etcd.per_second else "missed"


ROWS = [
    *(
        Row(f"links-{ms}", f"RT {ms} ms: start, restart, healed partition", "links up within 10 RT",
            partial(recovery.links, round_trip_ms=ms))
        for ms in (80, 150, 250)
    ),
    *(
        Row(f"clean-{ms}", f"RT {ms} ms", STABLE, partial(stability.clean, round_trip_ms=ms))
        for ms in (300, 600)
    ),
    Row("follower-down", "RT 150 ms, 1 % loss, a follower down", STABLE,
        stability.follower_down, Demand.BACKGROUND),
    Row("lossy", "RT 80 ms, 1 % loss, 512 clients, 256 B; etcd over CUBIC",
        "no failure, at least 2 x etcd", partial(throughput.lossy, tcp="cubic"), Demand.BUSY,
        times_etcd=2),
    Row("lossy-own-tcp", "the same; etcd over the TCP of this machine", "no failure, at least etcd",
        partial(throughput.lossy, tcp=None), Demand.BUSY, times_etcd=1),
    Row("shared-link", "100 Mbit/s shared, 4 clients, 500 kB",
        "80 % of the link; no less with more clients", throughput.shared_link, Demand.BUSY),
    Row("snapshot", "snapshot at 5 Mbit/s, RT 80 ms", "at most 1.2 times, at 80 % of the link",
        throughput.snapshot, Demand.BUSY),
    Row("reads-lease", "lease read, RT 100 ms", "no RT between nodes",
        latency.lease_reads, has_etcd=False),
    Row("reads-linearizable", "linearizable reads, RT 100 ms, 64 near clients", "1.2 RT",
        latency.linearizable_reads),
    *(
        Row(f"single-{app}-{ms}", f"one `{app} {words}`, RT {ms} ms between all hosts",
            f"{trips} RT",
            partial(latency.single_command, app=app, link=Link(ms), trips_max=trips))
        for app, words, trips in (("counter", "incr", 6), ("lock", "run true", 12))
        for ms in (100, 200)
    ),
    Row("far-dash", "`dash` 300 ms away", "right picture", latency.far_dash, has_etcd=False),
    *(
        Row(f"far-client-{client}", f"a client {client} ms away, RT {nodes} ms",
            "p99 within 1.3 x p50", partial(latency.far_client, client_ms=client, nodes_ms=nodes))
        for client, nodes in ((200, 200), (300, 2))
    ),
    Row("isolated", "leader reachable by clients but not by peers, RT 30 ms between all hosts",
        "an answer at most 0.15 s after the next leader is ready", recovery.isolated_leader),
    Row("killed", "leader killed, clients on the followers' hosts", "350 ms, by the detector",
        partial(recovery.killed_leader, limits_icmp=True, wait_max_ms=350), Demand.BUSY),
    Row("killed-icmp", "leader killed, with `net.ipv4.icmp_ratelimit = 0`", "150 ms",
        partial(recovery.killed_leader, limits_icmp=False, wait_max_ms=150), Demand.BUSY,
        has_etcd=False),
    Row("unequal", "RT 90, 160 and 250 ms", STABLE,
        partial(stability.continents, regions=[0, 1, 2], loss=0)),
    Row("five-nodes", "5 nodes, RT 2 to 250 ms, 0.5 % loss", STABLE,
        partial(stability.continents, regions=[0, 0, 1, 1, 2], loss=0.005)),
    Row("jump", "RT jumps from 2 to 200 ms and back, twice", STABLE, stability.jump),
    Row("placement", "priorities 0, 2, 1; node 1 is 60 ms away; node 2 restarts",
        "node 3 leads, then node 2, and no other", stability.placement, has_etcd=False),
    Row("rolling", "rolling upgrade from the last release, RT 100 ms",
        "each write once; the lease grows", stability.rolling_upgrade, has_etcd=False),
]

# The columns of the comparison of transports: the link, the clients and the bytes of a write.
NETWORKS = {
    "RT 80 ms, 1 % loss, 512 x 256 B": (throughput.LOSSY, 512, 256),
    "100 Mbit shared, 4 x 500 kB": (None, 4, throughput.LARGE_BYTES),
    "RT 150 ms, 200 Mbit, 256 x 20 kB": (Link(150, mbit=200), 256, 20_000),
    "RT 0.2 ms, 256 x 4 kB": (Link(0.2), 256, 4_000),
}
# Its rows. Each differs from the defaults in at most one setting.
TRANSPORTS = [
    *((control, 2048) for control in ("tolerant-cubic", "cubic", "new-reno", "bbr")),
    *(("tolerant-cubic", kib) for kib in (208, 4096)),
]


def measure_goals(setup: Setup, rows: list[Row]) -> list[str]:
    """Prints the table, and returns the names of the rows that miss their goal."""
    jobs = []
    for row in rows:
        jobs.append(Job(row.name, row.experiment, row.demand))
        if row.has_etcd and setup.etcd_programs:
            jobs.append(Job(f"{row.name}-etcd", row.experiment, row.demand, uses_etcd=True))
    results = run_jobs(setup, jobs)
    lines = []
    for row in rows:
        own, etcd = results[row.name], results.get(f"{row.name}-etcd")
        figures = [own.text, etcd.text if etcd else "-"]
        lines.append([row.name, row.network, *figures, row.goal, row.verdict(own, etcd)])
    print_table(["row", "network", "figure", "etcd", "goal", "result"], lines)
    return [name for name, *_, verdict in lines if verdict == "missed"]


def compare_transports(setup: Setup) -> None:
    lines = []
    for control, kib in TRANSPORTS:
        settings: dict[str, str | int] = {
            "congestion_control": control,
            "socket_buffer_bytes": kib * 1024,
        }
        jobs = []
        for name, (link, clients, size) in NETWORKS.items():
            experiment = partial(
                throughput.transport, link=link, clients=clients, size=size, settings=settings
            )
            jobs.append(Job(f"{control}, {kib} KiB, {name}", experiment, Demand.BUSY))
        results = run_jobs(setup, jobs)
        lines.append([control, f"{kib} KiB", *(results[job.name].text for job in jobs)])
    print_table(["congestion control", "buffers", *NETWORKS], lines)


def print_table(header: list[str], lines: list[list[str]]) -> None:
    for cells in [header, ["---"] * len(header), *lines]:
        info("| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |")
    info("")
