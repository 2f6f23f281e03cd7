"""Hosts that get their cluster from PAXOS_PEERS. Each has a folder that stands for its disk."""

import os
import shutil
import subprocess
from pathlib import Path

from deployment import Deployment, free_port, require, until

NODES = (1, 2, 3)
# It protects only clusters of tests. The test of the formed sample has a copy.
SECRET = "597d62ab188c7f1db1cf15b158b4bab91008b5279b0944a800d4e39d623f6998"


class PeerHosts(Deployment):
    """The hosts are numbered in the sorted order of their addresses, as their nodes are."""

    def __init__(self, program: Path, folder: Path, peers: list[str] | None = None) -> None:
        super().__init__(program, folder)
        addresses = sorted(peers or [f"{self.host}:{free_port()}" for _ in NODES])
        self.addresses = dict(zip(NODES, addresses, strict=True))
        self.prepare_hosts()

    def prepare_hosts(self) -> None:
        for node in NODES:
            self.directory(node).mkdir()

    def directory(self, node: int) -> Path:
        return self.folder / f"node-{node}"

    def environment(self, node: int | None = None) -> dict[str, str]:
        inherited = {name: text for name, text in os.environ.items() if "PAXOS_" not in name}
        own = {"PAXOS_SECRET": SECRET} if node is None else self.variables(node)
        return {**inherited, "PAXOS_PEERS": ",".join(self.addresses.values()), **own}

    def variables(self, node: int) -> dict[str, str]:
        """The variables of a host beside the list."""
        return {
            "PAXOS_SECRET": SECRET,
            "PAXOS_DIR": str(self.directory(node)),
            "PAXOS_ADDRESS": self.addresses[node],
        }

    def attempt(
        self, line: str, program: Path | None = None, node: int | None = None
    ) -> subprocess.CompletedProcess[str]:
        # The secret makes each caller an admin, and no folder has a certificate for one.
        return super().attempt(line.replace("--identity admin", ""), program, node)

    def serve_line(self, node: int) -> str:
        return "serve --until-stdin-closes"

    def form(self) -> None:
        """Starts the empty hosts. From 0.6.0 on, they wait for the order of an operator."""
        for node in NODES:
            self.launch(node)
        if self.is_since("0.6.0"):
            self.run("init")
        self.await_voters()

    def await_voters(self) -> None:
        def all_vote() -> bool:
            for node, process in self.nodes.items():
                require(process.poll() is None, f"host {node} has ended")
            if self.attempt("status --check").returncode != 0:
                return False
            return [node["role"] for node in self.json("status")["nodes"]] == ["voter"] * len(NODES)

        until("all hosts vote", all_vote)

    def lose_disk(self, node: int) -> None:
        """The host returns with an empty folder, and rejoins by itself."""
        self.stop(node)
        shutil.rmtree(self.directory(node))
        self.directory(node).mkdir()
        self.start(node)
        self.await_voters()
