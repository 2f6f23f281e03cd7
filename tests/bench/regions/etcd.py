"""A cluster of etcd 3.4 or later on separate hosts, with its default timers and without TLS."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

from network import Hosts, address
from nodes import require
from service import Figures, Service, Workload

CLIENT_PORT = 2379
PEER_PORT = 2380
GRPC_VERSION = "1.86.1"
HERE = Path(__file__).resolve().parent


class Etcd(Service):
    STARTED = '"configuring peer listeners"'
    ELECTED = r"became leader at term (\d+)"
    READY = ELECTED
    FOLLOWS = r"raft.node: \w+ (?:(?:elected|changed) leader .* at term (\d+)|lost leader)"
    LINK = r'"peer became (?:(?P<up>active)|inactive).*"peer-id":"(?P<peer>\w+)"'
    SNAPSHOT = r'"saved database snapshot to disk".*"bytes":(\d+)'

    def __init__(
        self, programs: Path, app: str, hosts: Hosts, folder: Path, cleanup: ExitStack
    ) -> None:
        """The cluster takes the place of `app`: "counter" or "lock"."""
        super().__init__(hosts, folder, cleanup)
        self.programs, self.app = programs, app
        self.running: dict[int, subprocess.Popen[str]] = {}

    def start(self, *nodes: int) -> None:
        members = ",".join(f"n{node}={url(node, PEER_PORT)}" for node in self.hosts.nodes)
        for node in nodes:
            line = [
                str(self.programs / "etcd"),
                "--logger=zap",
                f"--name=n{node}",
                f"--data-dir={self.folder}/node-{node}",
                f"--initial-cluster={members}",
                f"--listen-client-urls={url(node, CLIENT_PORT)}",
                f"--advertise-client-urls={url(node, CLIENT_PORT)}",
                f"--listen-peer-urls={url(node, PEER_PORT)}",
                f"--initial-advertise-peer-urls={url(node, PEER_PORT)}",
                # By default, the log of etcd 3.4 is trimmed after 100,000 entries.
                "--snapshot-count=10000",
            ]
            with self.hosts.inside(node), self.log_file(node).open("a") as log:
                self.running[node] = self.spawn(line, stdout=log, stderr=log)

    def kill(self, node: int) -> None:
        self.running[node].kill()
        self.running.pop(node).wait()

    def time_of(self, line: str) -> float:
        return datetime.strptime(json.loads(line)["ts"], "%Y-%m-%dT%H:%M:%S.%f%z").timestamp()

    def load_command(self, workload: Workload) -> list[str]:
        nodes = [node for node in [self.leader(), *self.followers()] if node in self.running]
        endpoints = [f"{address(node)}:{CLIENT_PORT}" for node in nodes]
        return [sys.executable, str(HERE / "etcd_load.py"), json.dumps(vars(workload)), *endpoints]

    def history_command(self, history: Path) -> list[str]:
        return [*self.load_command(Workload(8, retry_after=0.2)), f"--history={history}"]

    def single_command(self) -> list[str]:
        endpoints = ",".join(url(node, CLIENT_PORT) for node in self.hosts.nodes)
        words = ["lock", "job", "true"] if self.app == "lock" else ["put", "hits", "1"]
        return [str(self.programs / "etcdctl"), "--endpoints", endpoints, *words]

    def fill_and_trim(self, entries: int) -> None:
        # Every revision of a key stays in the state.
        workload = Workload(300, clients=256, size=256)
        Figures(self.spawn([*self.load_command(workload), f"--limit={entries}"]), workload.seconds)
        self.await_event("compacted Raft logs")


def url(node: int, port: int) -> str:
    return f"http://{address(node)}:{port}"


def prepare_client() -> None:
    """Installs gRPC into target/ when it is first needed, and passes it on to child processes."""
    folder = HERE.parents[2] / "target" / f"grpcio-{GRPC_VERSION}-{sys.implementation.cache_tag}"
    if not (folder / "grpc").exists():
        line = [sys.executable, "-m", "pip", "install", "--quiet", "--target", str(folder)]
        result = subprocess.run([*line, f"grpcio=={GRPC_VERSION}"], check=False)
        require(result.returncode == 0, "pip cannot install grpcio, which the clients of etcd need")
    os.environ["PYTHONPATH"] = os.pathsep.join([str(folder), str(HERE.parents[1] / "system")])
    os.environ["PYTHONDONTWRITEBYTECODE"] = "1"
