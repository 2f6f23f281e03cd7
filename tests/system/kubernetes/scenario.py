"""Follows docs/operate/kubernetes.md. `run` starts this as the first process of the sandbox."""

import json
import os
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from images import FAILING, FIRST, SECOND, build_images
from load import read_counter, under_load
from machines import resource, start_control_plane, start_machine, succeeds, wait
from nodes import Failed, info, require
from sandbox import shell

PAGE = Path(__file__).resolve().parents[3] / "docs/operate/kubernetes.md"
BLOCKS = re.findall(r"^```sh\n(.*?)^```", PAGE.read_text(), re.M | re.S)
(START, NEW_CLIENT, ADMINISTER, SET_PRIORITY, ROLL_OUT, DRAIN, UNCORDON, REPLACE_VOLUME, GROW,
 START_BACKUP, COPY_BACKUP, STOP, START_EMPTY, RESTORE) = BLOCKS
COUNTER = "kubectl exec statefulset/counter -- counter"
CLIENT = "kubectl exec statefulset/counter -- client"
LARGE_BYTES = 100_000_000


def pods():
    return resource("pods -l app=counter").get("items", [])


def ready_pods():
    return [pod for pod in pods() if "deletionTimestamp" not in pod["metadata"]
            and any(it["ready"] for it in pod["status"].get("containerStatuses", []))]


def waiting_pods(reason: str = "") -> list[dict]:
    return [pod for pod in pods()
            if succeeds(f"kubectl logs {pod['metadata']['name']} | grep 'waiting: .*{reason}'")]


def leader():
    return json.loads(shell(f"{COUNTER} status -o json"))["leader"]


def wait_for_health(count=3):
    wait(f"{count} pods are ready", lambda: len(ready_pods()) == count)
    wait(f"{count} nodes vote", lambda: shell(f"{COUNTER} members list").count(" voter ") == count)
    wait("status --check passes", lambda: succeeds(f"{COUNTER} status --check"))
    for pod in resource("pods")["items"]:
        for container in pod["status"].get("containerStatuses", []):
            require(container["restartCount"] == 0, f"a container has crashed: {container}")


def wait_for_backup(mark):
    listing = "kubectl exec counter-backup-0 -- counter backup --commands /backup/F"
    wait("the backup has a new command",
         lambda: succeeds(f"{COUNTER} incr {mark} && {listing} | grep {mark}"))


def start_cluster():
    archives = build_images("bin/counter", "bin/disk-counter")
    start_control_plane()
    for number in (1, 2):
        start_machine(number, archives)
    started = ThreadPoolExecutor().submit(shell, START, IMAGE=FIRST)
    wait("two pods wait", lambda: started.done() and started.result() or waiting_pods()[1:])
    require(not ready_pods(), "a cluster has formed without the third pod")
    require(sum("nodeName" in pod["spec"] for pod in pods()) == 2, "two pods share a machine")
    start_machine(3, archives)
    started.result()
    require(all(":" in pod["status"]["podIP"] for pod in pods()), "a pod has no IPv6 address")
    wait_for_health()
    shell(f"{COUNTER} incr load")
    shell(NEW_CLIENT)


def repeat_init() -> None:
    answer = shell(f"{COUNTER} init 2>&1 || echo exit code $?")
    require(answer.endswith("exit code 78") and "nothing was changed" in answer, answer)
    shell(f"{COUNTER} doctor")


def administer():
    shell(START_BACKUP, IMAGE=FIRST)
    former = leader()
    shell(ADMINISTER)
    require(leader() != former, "the leader has not changed")
    shell("counter restore backup.tar --nodes 127.0.0.1:7400 --dir single")
    wait_for_backup("first-copy")
    shell(COPY_BACKUP)
    # The backup has to continue on a volume that Kubernetes mounts again.
    shell("kubectl delete pod counter-backup-0")


def delete_the_volume_of_the_leader():
    node = leader()
    claim = f"persistentvolumeclaim data-counter-{node}"
    former = resource(claim)["spec"]["volumeName"]
    shell(REPLACE_VOLUME, N=str(node))
    wait_for_health()
    require(resource(claim)["spec"]["volumeName"] != former, "the pod has its old volume")


def roll_out_an_image():
    shell(ROLL_OUT, IMAGE=SECOND)
    wait_for_health()
    images = {pod["status"]["containerStatuses"][0]["image"] for pod in pods()}
    require(images == {SECOND}, f"the pods run {images}")


def evict_the_leader():
    node = leader()
    machine = resource(f"pod counter-{node}")["spec"]["nodeName"]
    shell(DRAIN, MACHINE=machine)
    other = f"counter-{node % 3 + 1}"
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": other}}
    answer = shell(f"kubectl create --raw /api/v1/namespaces/default/pods/{other}/eviction "
                   f"-f - <<<'{json.dumps(eviction)}' 2>&1 || true")
    require("disruption budget" in answer, f"a second eviction was not refused: {answer}")
    shell(UNCORDON, MACHINE=machine)
    wait_for_health()


def grow_to_five():
    former = {pod["metadata"]["uid"] for pod in pods()}
    shell(GROW)
    wait_for_health(5)
    require(former < {pod["metadata"]["uid"] for pod in pods()}, "the growth has replaced a pod")


def set_a_priority():
    shell(SET_PRIORITY)
    wait_for_health()
    require("node 1 has priority 1" in shell(f"{COUNTER} status"), "node 1 lacks its settings")


def restore():
    value = read_counter()
    wait_for_backup("last-copy")
    shell(STOP + START_EMPTY + RESTORE)
    wait_for_health()
    restored = read_counter()
    require(restored == value, f"the restored counter is {restored} instead of {value}")
    return f"a new cluster has all {value} increments"


def lose_all_volumes() -> None:
    shell("""kubectl delete persistentvolumeclaim -l app=counter --wait=false
             kubectl delete pod -l app=counter""")
    wait("each pod has found all others empty",
         lambda: len(waiting_pods("all peers are empty")) == 3)
    answer = shell(f"{CLIENT} incr ballast 2>&1 || echo exit code $?")
    require(answer.endswith("exit code 69") and "`restore BACKUP`" in answer, answer)
    require(not ready_pods(), "a pod without data is ready")


def restore_a_large_state():
    """The new cluster runs the program that can fill its state, and that fails at a command."""
    shell(f"""kubectl delete statefulset/counter --cascade=foreground
              kubectl delete persistentvolumeclaim -l app=counter
              kubectl delete secret counter
              {START}""", IMAGE=FAILING)
    wait_for_health()
    shell(f"""for _ in {{1..10}}; do {CLIENT} incr ballast --by 10000 --timeout 5m; done
              {COUNTER} backup - --timeout 5m > last.tar""")
    size = Path("last.tar").stat().st_size
    require(size >= LARGE_BYTES, f"the backup has only {size} bytes")
    last = shell(f"{CLIENT} get ballast")
    lose_all_volumes()
    report("after the loss of all volumes, the pods wait, and a client is told to restore")
    shell(RESTORE)
    wait_for_health()
    for node in (1, 2, 3):
        found = shell(f"{CLIENT} get ballast --via {node} --read stale")
        require(found == last, f"node {node} has {found} instead of {last}")
    return f"three nodes have the state of a backup of {size // 1_000_000} MB"


def drop_a_command():
    began = time.monotonic()
    answer = shell(f"{CLIENT} incr panic --timeout 5m 2>&1 || true")
    answered = time.monotonic() - began
    require("dropped" in answer, f"the command was not dropped: {answer}")
    wait("three pods are ready", lambda: len(ready_pods()) == 3)
    ready = time.monotonic() - began
    require(shell(f"{CLIENT} get panic") == "0", "the dropped command has had an effect")
    wait_for_health()
    return f"its caller waited {answered:.0f} s, and all pods were ready after {ready:.0f} s"


def report(text):
    info(f"{time.strftime('%T')} {text}")


def main():
    if os.getpid() != 1:
        sys.exit("use tests/system/kubernetes/run")
    try:
        start_cluster()
        report("three pods run; `init` has waited until the third had a machine of its own")
        for step in (repeat_init, administer, delete_the_volume_of_the_leader, roll_out_an_image,
                     evict_the_leader, set_a_priority, grow_to_five):
            report(f"{step.__name__.replace('_', ' ')}: {under_load(step)}")
        report(f"restore: {restore()}")
        report(f"restore a large state: {restore_a_large_state()}")
        report(f"drop a command: {drop_a_command()}")
    except Failed as failed:
        report(failed)
        succeeds("kubectl describe pods >logs/pods; cp -r machine-*/var/log/pods/* logs")
        # An ordinary exit would wait for a thread that follows the manual.
        os._exit(1)


if __name__ == "__main__":
    main()
