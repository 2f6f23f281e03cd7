"""One run of an experiment: its programs, its hosts and its result."""

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from etcd import Etcd
from network import NEAR, Hosts, Link, Network
from paxos import Paxos
from service import Service


@dataclass(frozen=True)
class Setup:
    """What all trials share."""

    programs: Path
    old_programs: Path | None
    etcd_programs: Path | None
    forwarder: Path
    scale: float
    jobs_max: int
    logs: Path | None


@dataclass(frozen=True)
class Result:
    text: str
    is_met: bool
    # The throughput, if the goal compares it with that of etcd.
    per_second: float | None = None


@dataclass
class Trial:
    setup: Setup
    folder: Path
    cleanup: ExitStack
    uses_etcd: bool = False

    def scaled(self, full: int, least: int) -> int:
        """A duration or a count after `--scale`."""
        return max(least, round(full * self.setup.scale))

    def network(self, link: Link, clients: Link = NEAR, nodes: int = 3) -> Network:
        network = Network(self.setup.forwarder, nodes)
        self.cleanup.callback(network.close)
        network.set_between(network.nodes, link)
        network.set_to_nodes(network.client, clients)
        return network

    def paxos(self, hosts: Hosts, app: str = "counter") -> Paxos:
        """A cluster of this project that is not started yet."""
        return Paxos(self.setup.programs / app, hosts, self.folder, self.cleanup)

    def started(self, hosts: Hosts, app: str = "counter") -> Service:
        """A cluster of the system under test, with all links and a leader."""
        service: Service
        if self.uses_etcd:
            assert self.setup.etcd_programs
            service = Etcd(self.setup.etcd_programs, app, hosts, self.folder, self.cleanup)
        else:
            service = self.paxos(hosts, app)
        service.start(*hosts.nodes)
        service.settle()
        return service


Experiment = Callable[[Trial], Result]
