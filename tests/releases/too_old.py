"""Clients and nodes whose protocol this tree does not speak learn their release and the remedy."""

from pathlib import Path

from deployment import PATIENT, Deployment, require, until
from rolling import NODES, await_new_framework

CALLS = {
    "counter": ["incr", "get", "status", "members list"],
    "lock": ["acquire x", "show x"],
    "chat": ["say x hello", "rooms"],
}


def refuse_client(old: Path, new: Path, folder: Path) -> None:
    with Deployment(old, folder) as cluster:
        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
        for node in NODES:
            cluster.run(f"migrate --node {node}", new)
        cluster.start(*NODES, program=new)
        await_new_framework(cluster, new)
        for line in CALLS[old.name]:
            result = cluster.attempt(line)
            is_clear = "upgrade it from release" in result.stderr
            is_clear = is_clear and "no quorum" not in result.stderr
            require(result.returncode and is_clear, f"{line}: {result.stderr}")
        print(f"  {result.stderr.strip()}")


def refuse_node(old: Path, new: Path, folder: Path) -> None:
    """One node of a cluster of 0.3.0 is upgraded alone. The remedy that it names loses nothing."""
    with Deployment(old, folder) as cluster:
        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
        cluster.start(*NODES)
        cluster.run(f"incr hits {PATIENT}")
        cluster.stop(1)
        cluster.launch(1, new)
        for node in (1, 2):
            until(
                f"node {node} logs the release and the remedy",
                lambda node=node: "0.3.0 is too old" in cluster.log(f"node-{node}"),
            )
        require("stop all nodes" in cluster.log("node-1"), cluster.log("node-1"))
        cluster.run(f"incr hits {PATIENT}")
        cluster.kill_all()
        cluster.start(*NODES, program=new)
        require(cluster.run(f"get hits {PATIENT}", new) == "2", "an increment is lost")
