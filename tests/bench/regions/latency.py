"""Experiments on what a single user waits for and sees."""

import fcntl
import os
import select
import struct
import termios
import time
from statistics import median

from network import Link
from nodes import require
from service import Workload
from trial import Result, Trial

FAR = Link(100)
CLEAR_SCREEN = b"\x1b[2J"


def lease_reads(trial: Trial) -> Result:
    paxos = trial.paxos(trial.network(FAR))
    paxos.start(*paxos.hosts.nodes)
    paxos.await_lease_change()
    paxos.settle()
    figures = paxos.measure(Workload(trial.scaled(10, 3), reads="lease"))
    text = f"p50 {figures.p50_ms:.1f} ms, p99 {figures.p99_ms:.1f} ms, max {figures.max_ms:.0f} ms"
    is_met = figures.p99_ms < FAR.round_trip_ms / 2 and not figures.failed
    return Result(f"{text}; lease {paxos.lease()}", is_met)


def linearizable_reads(trial: Trial) -> Result:
    service = trial.started(trial.network(FAR))
    figures = service.measure(Workload(trial.scaled(10, 3), clients=64, reads="linearizable"))
    p50, p99 = figures.p50_ms / FAR.round_trip_ms, figures.p99_ms / FAR.round_trip_ms
    return Result(f"p50 {p50:.2f} RT, p99 {p99:.2f} RT", p50 <= 1.2 and not figures.failed)


def single_command(trial: Trial, app: str, link: Link, trips_max: int) -> Result:
    """The time from the start of a program to its exit."""
    service = trial.started(trial.network(link, clients=link), app)
    trips = []
    for _ in range(trial.scaled(9, 3)):
        start = time.monotonic()
        process = service.spawn(service.single_command())
        _, errors = process.communicate(timeout=60)
        trips.append((time.monotonic() - start) * 1000 / link.round_trip_ms)
        require(process.returncode == 0, errors)
    text = f"median {median(trips):.1f} RT, {min(trips):.1f} to {max(trips):.1f} RT"
    return Result(text, median(trips) <= trips_max)


def far_client(trial: Trial, client_ms: int, nodes_ms: int) -> Result:
    service = trial.started(trial.network(Link(nodes_ms), clients=Link(client_ms)))
    figures = service.measure(Workload(trial.scaled(50, 10)))
    ratio = figures.p99_ms / figures.p50_ms
    text = f"p50 {figures.p50_ms:.0f} ms, p99 {ratio:.2f} x p50"
    return Result(text, ratio <= 1.3 and not figures.failed)


def far_dash(trial: Trial) -> Result:
    paxos = trial.paxos(trial.network(Link(2), clients=Link(300)))
    paxos.start(*paxos.hosts.nodes)
    paxos.settle()
    screen, terminal = os.openpty()
    resize(screen, 120)
    paxos.spawn(paxos.command("dash"), stdin=terminal, stdout=terminal)
    is_start_right = b"down" not in read_for(screen, 3)
    pictures = []
    for number in range(trial.scaled(20, 5)):
        # Only after a change of size does `dash` draw the whole picture.
        resize(screen, 121 + number % 2)
        pictures.append(read_for(screen, 1).rpartition(CLEAR_SCREEN)[2])
    right = sum(b"leads" in picture and picture.count(b"voter") == 2 for picture in pictures)
    text = f"{right} of {len(pictures)} pictures show the leader and both followers"
    if not is_start_right:
        text += "; nodes are shown as down at first"
    return Result(text, is_start_right and right == len(pictures))


def resize(screen: int, columns: int) -> None:
    fcntl.ioctl(screen, termios.TIOCSWINSZ, struct.pack("HH4x", 24, columns))


def read_for(screen: int, seconds: float) -> bytes:
    output, end = b"", time.monotonic() + seconds
    while (left := end - time.monotonic()) > 0 and select.select([screen], [], [], left)[0]:
        output += os.read(screen, 65536)
    return output
