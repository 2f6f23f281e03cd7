"""Upgrades a chat cluster node by node, and back, while old and new clients follow a room."""

import re
from pathlib import Path

from deployment import ADMIN, PATIENT, Deployment, require, until
from rolling import NODES, await_health, await_new_framework, await_versions


def roll_chat(old: Path, new: Path, folder: Path) -> None:
    """The version of the service may rise with the switch, and no follower may notice that."""
    with Deployment(old, folder) as cluster:
        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS")
        cluster.start(*NODES)
        await_versions(cluster, new)
        followers = {"old-tail": old, "new-tail": new}
        for name, program in followers.items():
            cluster.spawn(name, f"tail tea --follow --from start {PATIENT}", program)
        said: list[str] = []

        def received(name: str) -> list[str]:
            return re.findall(r"message-\d+", cluster.log(name))

        def say_and_delete() -> None:
            for program in (old, new):
                said.append(f"message-{len(said)}")
                cluster.run(f"say tea {said[-1]} {PATIENT}", program)
            for name in followers:
                until(f"{name} has {said[-1]}", lambda name=name: said[-1] in received(name))
                require(received(name) == said, f"{name} has printed: {cluster.log(name)}")
            cluster.run(f"delete tea {PATIENT}", new)

        for node, program in [(1, new), (2, new), (1, old), (1, new), (3, new)]:
            cluster.stop(node)
            cluster.start(node, program=program)
            await_health(cluster, new)
            say_and_delete()
        await_new_framework(cluster, new)
        await_newest_service(cluster, new)
        say_and_delete()
        cluster.run(f"invite plans bob {PATIENT}", new)
        for member in ("bob", "client"):
            cluster.run(f"remove plans {member} {ADMIN}", new)
        for program in (old, new):
            late = cluster.attempt(f"say plans late {PATIENT}", program)
            require(late.returncode != 0, "a private room that has ended takes a message")
        print(f"  {len(said)} messages: both followers have each one once, in order")


def await_newest_service(cluster: Deployment, new: Path) -> int:
    """Waits until the cluster runs the highest version of the service in `new`, and returns it."""
    newest = min(one["service"] for one in await_versions(cluster, new))
    until("the version of the service rises", lambda: service_version(cluster, new) == newest)
    return newest


def service_version(cluster: Deployment, new: Path) -> int:
    """The lowest version of the service that a node runs."""
    return min(node["service_version"] or 0 for node in cluster.json("status", new)["nodes"])
