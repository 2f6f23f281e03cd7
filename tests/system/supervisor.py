"""Restarts the nodes of tests/system/power/on-disk while a command makes them fail.

tests/stores/src/failures.rs describes these commands.
"""

import os
import resource
import subprocess
from collections.abc import Callable

from nodes import Cluster, Failed, require, until

KINDS = ("panic", "abort", "overflow", "allocation")


def fail_at(*counters: str) -> None:
    """Nodes that start from now on fail at these counters, without a core dump or a backtrace."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    os.environ.update(FAILS=",".join(counters), RUST_BACKTRACE="0")


class Supervisor:
    """Starts each node that has ended again at once, but only during its own waits. After a panic,
    a node with a list of peers does not end, but restarts by itself."""

    def __init__(self, cluster: Cluster, serve: Callable[[int], object] | None = None,
                 timeout: int = 120) -> None:
        self.cluster = cluster
        self.serve = serve or cluster.serve
        self.timeout = timeout
        self.exit_codes: dict[int, list[int]] = {node: [] for node in cluster.nodes}
        self.earlier_restarts = {node: cluster.restarts(node) for node in cluster.nodes}

    def restarts(self, *nodes: int) -> int:
        """The restarts of both kinds since this supervisor was created."""
        own = sum(self.cluster.restarts(node) - self.earlier_restarts[node] for node in nodes)
        return own + sum(len(self.exit_codes[node]) for node in nodes)

    def until(self, description: str, condition: Callable[[], object]) -> None:
        def step() -> object:
            for node, process in list(self.cluster.running.items()):
                if process.poll() is not None:
                    self.exit_codes[node].append(self.cluster.reap(node))
                    self.serve(node)
            return condition()

        try:
            until(description, step, self.timeout, 0.005)
        except Failed as failed:
            logs = [f"node {node} after {self.restarts(node)} restarts:\n"
                    f"{self.cluster.log_tail(node)}" for node in self.cluster.nodes]
            raise Failed("\n".join([str(failed), *logs])) from None


class FailingCall:
    """One increment in the background. Its client ends with the `with`."""

    def __init__(self, cluster: Cluster, counter: str) -> None:
        self.counter = counter
        line = cluster.command("incr", counter, "--timeout", "1h")
        self.process = subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                        text=True)

    def __enter__(self) -> "FailingCall":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def has_answer(self) -> bool:
        return self.process.poll() is not None

    def require_dropped(self) -> None:
        answer = self.process.communicate()[0].strip()
        require(self.process.returncode and "dropped" in answer,
                f"`incr {self.counter}` was not dropped: {answer}")

    def require_applied(self) -> None:
        answer = self.process.communicate()[0].strip()
        require(answer.splitlines()[-1:] == ["1"], f"`incr {self.counter}` has not run: {answer}")


def require_everywhere(cluster: Cluster, expected: dict[str, int]) -> None:
    """These counters have these values in the state of each node."""
    cluster.await_caught_up()
    cluster.require_same_life(*cluster.nodes)
    for node in cluster.nodes:
        listed = cluster.run_json("list", "--via", str(node), "--timeout", "60s")["counters"]
        values = {counter["name"]: counter["value"] for counter in listed}
        found = {name: values.get(name, 0) for name in expected}
        require(found == expected, f"node {node} has {found}, not {expected}")
