"""Hosts in network namespaces, and the links between them.

The namespaces have no name and no route to the outside. The kernel removes them with their last
process. A process that creates hosts moves to the host of the clients.
"""

import ctypes
import fcntl
import os
import struct
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import permutations
from pathlib import Path

from nodes import require

LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x4000_0000
TUNSETIFF = 0x4004_54CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
DEVICE = "wan"


@dataclass(frozen=True)
class Link:
    """Loss and rate apply to each direction. A rate of 0 means no limit."""

    round_trip_ms: float
    loss: float = 0
    mbit: float = 0


NEAR = Link(1)
CUT = Link(0, loss=1)


class Hosts:
    """One host for each node, numbered from 1, and a last one for the clients."""

    def __init__(self, namespaces: list[int], device: str) -> None:
        self.device = device
        self.namespaces = dict(enumerate(namespaces, 1))
        self.client = len(namespaces)
        self.nodes = range(1, self.client)

    def bytes_received(self, host: int) -> int:
        """The size of all packets that have reached a host, with their headers."""
        with self.inside(host):
            counters = Path("/proc/thread-self/net/dev").read_text()
        return int(counters.split(f"{self.device}:")[1].split()[0])

    @contextmanager
    def inside(self, host: int) -> Iterator[None]:
        """Processes that start within this context run on that host."""
        check_errno(LIBC.setns(self.namespaces[host], CLONE_NEWNET))
        try:
            yield
        finally:
            check_errno(LIBC.setns(self.namespaces[self.client], CLONE_NEWNET))


class SharedLink(Hosts):
    """Three nodes and their clients. All packets pass one queue of 20 ms."""

    def __init__(self, mbit: int) -> None:
        super().__init__([enter_new_namespace()] * 4, "lo")
        configure("ip link set lo mtu 1500 gso_max_segs 1")
        configure(f"ip address add {address(self.client)}/24 dev lo")
        configure(f"tc qdisc add dev lo root tbf rate {mbit}mbit burst 64k latency 20ms")


class Network(Hosts):
    """Hosts with a separate link for each pair."""

    def __init__(self, forwarder: Path, nodes: int) -> None:
        namespaces, devices = [], []
        for host in range(1, nodes + 2):
            namespaces.append(enter_new_namespace())
            devices.append(open_device(host))
        super().__init__(namespaces, DEVICE)
        line = [str(forwarder), *map(str, devices)]
        self.forwarder = subprocess.Popen(
            line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, pass_fds=devices
        )
        # Busy nodes must not lengthen the round trips. A container may forbid this priority.
        with suppress(PermissionError):
            os.sched_setscheduler(self.forwarder.pid, os.SCHED_FIFO, os.sched_param(1))

    def set_direction(self, source: int, target: int, link: Link) -> None:
        assert self.forwarder.stdout
        delay, rate = link.round_trip_ms / 2000, link.mbit * 1e6 / 8
        print(source, target, delay, link.loss, rate, file=self.forwarder.stdin, flush=True)
        require(self.forwarder.stdout.readline(), "the forwarder has exited")

    def set_between(self, hosts: Iterable[int], link: Link) -> None:
        for source, target in permutations(hosts, 2):
            self.set_direction(source, target, link)

    def set_to_nodes(self, host: int, link: Link) -> None:
        for node in set(self.nodes) - {host}:
            self.set_between([host, node], link)

    def set_tcp_congestion_control(self, name: str) -> None:
        for host in self.namespaces:
            with self.inside(host):
                configure(f"ip route replace {address(0)}/24 dev {DEVICE} congctl {name}")

    def close(self) -> None:
        self.forwarder.kill()
        self.forwarder.wait()


def address(host: int) -> str:
    return f"10.96.0.{host}"


def build_forwarder(folder: Path) -> Path:
    program, source = folder / "forwarder", Path(__file__).with_name("forwarder.c")
    subprocess.run(["cc", "-O2", "-o", program, source, "-lm"], check=True)
    return program


def enter_new_namespace() -> int:
    """Returns a descriptor of the namespace."""
    check_errno(LIBC.unshare(CLONE_NEWNET))
    configure("ip link set lo up")
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def open_device(host: int) -> int:
    """Gives the current namespace a TUN device with the address of a host."""
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    configure(f"ip address add {address(host)}/24 dev {DEVICE}")
    configure(f"ip link set {DEVICE} mtu 1500 txqueuelen 10000 up")
    return device


def configure(line: str) -> None:
    result = subprocess.run(line.split(), capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise OSError(f"{line}: {result.stderr.strip()}")


def check_errno(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
