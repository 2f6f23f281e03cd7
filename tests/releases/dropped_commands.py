"""The clients of a release meet a cluster of this tree in which commands fail."""

import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path

from deployment import PATIENT, TIMEOUT, Deployment, require, until
from followers import FOLDER, Follower, add_base, copy_folder
from new_entries import require_restores, use_old_program
from programs import FAILING_COUNTER
from rolling import NODES, await_health, await_new_framework

RETRIED = "panic-retried"
DROPPED = "panic-dropped"


def survive_drops(old: Path, new: Path, folder: Path) -> None:
    first = failing_program(new, folder / "first", RETRIED)
    second = failing_program(new, folder / "second", DROPPED)
    with Deployment(old, folder / "cluster") as cluster:
        cluster.run("init --nodes ADDRESS,ADDRESS,ADDRESS", first)
        cluster.start(*NODES, program=first)
        await_new_framework(cluster, new)
        follower = Follower(cluster, new)

        retry_with_correction(cluster, first, second)
        await_health(cluster, new)
        require_restores(cluster, copy_after(follower, "retry"), "retry", new)

        call = cluster.spawn("call", f"incr {DROPPED} {PATIENT}")
        supervise(cluster, second, "the caller has an answer", lambda: call.poll() is not None)
        require_no_effect(cluster, call)
        require_no_effect(cluster, cluster.spawn("call", f"incr {DROPPED} {PATIENT}"))
        print(f"  the old client prints: {cluster.log('call').strip()}")
        restore_across_drop(cluster, follower, new)
        use_old_program(cluster, new, "after")


def failing_program(app: Path, script: Path, counter: str) -> Path:
    """Creates a program of the same release as `app`, for nodes that panic at this counter."""
    program = app.with_name(FAILING_COUNTER)
    require(program.is_file(), f"there is no program {program}")
    line = f'STORE=memory FAILS={counter} exec {shlex.quote(str(program))} "$@"'
    script.write_text(f"#!/bin/sh\nulimit -c 0\n{line}\n")
    script.chmod(0o700)
    return script


def supervise(cluster: Deployment, program: Path, goal: str, is_done: Callable[[], bool]) -> None:
    def step() -> bool:
        for node, process in cluster.nodes.items():
            if process.poll() is not None:
                line = cluster.serve_line(node)
                cluster.nodes[node] = cluster.spawn(f"node-{node}", line, program)
        return is_done()

    until(goal, step)


def retry_with_correction(cluster: Deployment, failing: Path, corrected: Path) -> None:
    """Node 3 is down, so the holds of the others end with a verdict that drops nothing."""
    cluster.stop(3)
    call = cluster.spawn("call", f"incr {RETRIED} {PATIENT}")
    ledgers = [cluster.folder / f"node-{node}" / "data" / "drops" for node in (1, 2)]
    supervise(cluster, failing, "both nodes hold", lambda: all(map(Path.exists, ledgers)))
    for node in (1, 2):
        cluster.stop(node)
    cluster.start(1, 2, program=corrected)
    require(call.wait(TIMEOUT) == 0, f"the retried command gets: {cluster.log('call')}")
    require(cluster.run(f"get {RETRIED} {PATIENT}") == "1", "the command has not run once")
    cluster.start(3, program=corrected)


def require_no_effect(cluster: Deployment, call: subprocess.Popen[bytes]) -> None:
    """The client prints an error for which its `certainly_not_applied` is true."""
    code = call.wait(TIMEOUT)
    text = cluster.log("call")
    require(code == 1 and "has dropped it" in text, f"a dropped command gets {code}: {text}")
    require(cluster.run(f"get {DROPPED} {PATIENT}") == "0", "the dropped command has an effect")


def copy_after(follower: Follower, counter: str) -> Path:
    """Copies the continuous backup once it has an increment of a new counter."""
    cluster = follower.cluster
    cluster.run(f"incr {counter} {PATIENT}")
    follower.await_command(counter)
    return copy_folder(cluster, cluster.folder / counter)


def restore_across_drop(cluster: Deployment, follower: Follower, new: Path) -> None:
    """`counter` does not fail at the command, so a restore that ran it would show its effect."""
    copy = copy_after(follower, "verdict")
    follower.stop()
    require_restores(cluster, copy, "verdict", new)
    add_base(cluster, new)
    ranges = cluster.json(f"backup --verify {FOLDER}", new)["ranges"]
    require(len(ranges) == 1, f"the backup has a gap: {ranges}")
    require_restores(cluster, cluster.folder / FOLDER, "verdict", new)
