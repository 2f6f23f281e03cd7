"""Hosts of 0.5.0 found their cluster by themselves. Those of this tree must get along with them."""

import re
import shutil
from pathlib import Path

from deployment import require, until
from peer_hosts import NODES, SECRET, PeerHosts
from programs import file_of
from rolling import await_new_framework, long_lived_client, one_client_per_increment, restart

RELEASE = "96905ed"
# The file of each way to install, and the pattern of its lines with variables.
INSTALLATIONS = {
    "unit": ("apps/packaging/node.service", r"(?m)^Environment=(.*)$"),
    "image": ("apps/packaging/Containerfile", r"(?m)^ENV (.*)$"),
}
# A host of 0.5.0 logs these texts for a peer that has not answered.
SILENCE = ("no answer from", "no node runs at")


class InstalledHosts(PeerHosts):
    """Hosts with the variables of the unit or the image of the release.

    All hosts share one machine, so their files lie below their folders, and each binds its own port
    on loopback. The other values stay, such as the path of a cluster file that does not exist.
    """

    def __init__(self, program: Path, folder: Path, installation: str) -> None:
        file, pattern = INSTALLATIONS[installation]
        lines = re.findall(pattern, file_of(RELEASE, file).replace("@APP@", program.name))
        self.installed = dict(word.split("=", 1) for line in lines for word in line.split())
        require("PAXOS_DIR" in self.installed, f"{file} of {RELEASE} sets no PAXOS_DIR")
        super().__init__(program, folder)

    def prepare_hosts(self) -> None:
        for node in NODES:
            self.directory(node).mkdir(parents=True)
            if file := self.variables(node).get("PAXOS_SECRET_FILE"):
                Path(file).parent.mkdir(parents=True)
                Path(file).touch(0o600)
                Path(file).write_text(f"{SECRET}\n")

    def directory(self, node: int) -> Path:
        return Path(self.variables(node)["PAXOS_DIR"])

    def variables(self, node: int) -> dict[str, str]:
        variables = {**self.installed, "PAXOS_ADDRESS": self.addresses[node]}
        for name in variables.keys() & {"PAXOS_DIR", "PAXOS_DATA_DIR", "PAXOS_SECRET_FILE"}:
            variables[name] = f"{self.folder}/host-{node}{variables[name]}"
        if "PAXOS_BIND" in variables:
            variables["PAXOS_BIND"] = self.addresses[node]
        if "PAXOS_SECRET_FILE" not in variables:
            variables["PAXOS_SECRET"] = SECRET
        return variables


def roll_formed(installation: str, old: Path, new: Path, folder: Path) -> None:
    """Only the program changes, while clients of the release increment."""
    with InstalledHosts(old, folder, installation) as cluster:
        print(f"  with {' '.join(cluster.installed)}", flush=True)
        cluster.form()
        with long_lived_client(cluster, "peers"), one_client_per_increment(cluster):
            for node in NODES:
                restart(cluster, node, new, new)
            await_new_framework(cluster, new)

        # In a container, the commands of an operator get the variables of the node.
        inside = cluster.attempt("get hits", new, node=1)
        require(inside.stdout.strip() == cluster.run("get hits"), f"on host 1: {inside.stderr}")
        cluster.program = new
        cluster.lose_disk(2)
        require(cluster.run("get hits --via 2") == inside.stdout.strip(), "node 2 has lost hits")


def never_found_together(old: Path, new: Path, folder: Path) -> None:
    """Only the first address founds, so it gets each of the two programs."""
    for old_hosts in ((1,), (1, 2), (2, 3)):
        print(f"  hosts {old_hosts} have the old program", flush=True)
        with PeerHosts(new, folder / "hosts") as hosts:
            require_waiting(hosts, old, old_hosts)
            for node in NODES:
                hosts.stop(node)
            files = [path for node in NODES for path in hosts.directory(node).rglob("identity*")]
            require(not files, f"a cluster was founded: {files}")
            # The same folders do form a cluster once all hosts have the new program.
            hosts.form()
        shutil.rmtree(folder / "hosts")


def require_waiting(hosts: PeerHosts, old: Path, old_hosts: tuple[int, ...]) -> None:
    """Waits until each old host has heard all others, and reports an objection of each new one."""
    for node in NODES:
        hosts.launch(node, old if node in old_hosts else None)
    objectors = [hosts.addresses[node] for node in NODES if node not in old_hosts]

    def is_blocked(node: int) -> bool:
        reasons = re.findall(r"waiting: (.*)", hosts.log(f"node-{node}"))
        obstacles = reasons[-1].split("; ") if reasons else []
        if any(text in obstacle for text in SILENCE for obstacle in obstacles):
            return False
        return all(any(one.startswith(f"{peer} ") for one in obstacles) for peer in objectors)

    def all_wait() -> bool:
        for node in NODES:
            require(not hosts.is_ready(node), f"host {node} has become a member")
        return all(map(is_blocked, old_hosts))

    until("the old hosts report the objections of the new ones", all_wait)
