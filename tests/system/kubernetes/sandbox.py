"""Namespaces and control groups that keep Kubernetes from changing or leaving this machine."""

import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

from nodes import require, skip, until

CGROUPS = Path("/sys/fs/cgroup")
# When the first process of these namespaces ends, the kernel ends all others.
UNSHARE = ["unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--fork", "--kill-child",
           "--mount-proc"]
# The kubelet insists on these values, which no namespace covers. It reads them from plain files.
TUNABLES = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10,
            "kernel/panic_on_oops": 1, "kernel/keys/root_maxkeys": 1_000_000,
            "kernel/keys/root_maxbytes": 25_000_000}


def require_sandbox():
    if os.geteuid() != 0:
        skip("Kubernetes needs root")
    if "memory" not in own_groups():
        skip("the test needs control groups of version 1")


def shell(script, **variables):
    """Runs a script, and returns its stdout."""
    done = subprocess.run(["timeout", "600", "bash", "-euo", "pipefail", "-c", script], text=True,
                          stdin=subprocess.DEVNULL, capture_output=True, check=False,
                          env=os.environ | variables)
    require(done.returncode == 0,
            f"exit code {done.returncode} of\n{script}\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def run_in_sandbox(folder, line, environment):
    """Runs a program without a network, removes all that it has started, and returns its code."""
    before = machine_settings()
    with ExitStack() as stack:
        name = f"paxos-kubernetes-{os.getpid()}"
        for group in own_groups().values():
            stack.callback(until, "the control groups are removed",
                           lambda it=group / name: remove_group(it), interval=0.2)
        process = subprocess.Popen(isolated(name, folder, ["unshare", "--net"], line),
                                   cwd=folder, env=environment, start_new_session=True)
        stack.callback(process.wait)
        stack.callback(process.kill)
        code = process.wait()
    require(machine_settings() == before, f"settings of the kernel have changed from {before}")
    return code


def isolated(name, folder, network, line):
    """The command line that runs `line` as a host of its own. `network` is a command that enters
    its network. Its control groups are below ours, so our limits apply to it."""
    enter, mounts = [], []
    for controllers, parent in own_groups().items():
        group, target = parent / name, hierarchy(controllers)
        enter.append(f"mkdir '{group}'")
        if controllers == "cpuset":
            enter.append(f"cp '{parent}'/cpuset.{{cpus,mems}} '{group}'")
        enter.append(f"echo $$ >'{group}/cgroup.procs'")
        mounts.append(f"mkdir {target}; mount -t cgroup -o {controllers} cgroup {target}")
    for path, value in TUNABLES.items():
        file = f"/run/{Path(path).name}"
        mounts.append(f"echo {value} >{file}; mount --bind {file} /proc/sys/{path}")
    prepare = f"""
        hostname {name}
        mount -t tmpfs run /run
        for part in lib log cache; do
            mkdir -p '{folder}'/var/$part; mount --bind '{folder}'/var/$part /var/$part
        done
        mkdir /run/etc /run/upper /run/work
        mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work etc /run/etc
        mount --bind /run/etc /etc
        mount --bind /proc/sys /proc/sys; mount --bind /proc/sys/net /proc/sys/net
        mount -o remount,bind,ro /proc/sys
        umount --lazy /sys; mount -t sysfs sysfs /sys; mount -o remount,bind,ro /sys
        mount -t tmpfs cgroup {CGROUPS}
        ip link set lo up
        echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
        echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad"""
    return [*followed_by(enter), *network, *UNSHARE, *followed_by([prepare, *mounts]), *line]


def followed_by(commands):
    return ["bash", "-ec", "\n".join([*commands, 'exec "$@"']), "bash"]


def hierarchy(controllers):
    return CGROUPS / controllers.removeprefix("name=")


def own_groups():
    rows = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return {names: hierarchy(names) / path.lstrip("/") for _, names, path in rows if names}


def remove_group(group):
    try:
        for folder, _, _ in os.walk(group, topdown=False):
            os.rmdir(folder)
    except OSError:
        return False
    return True


def machine_settings():
    paths = [Path("/proc/sys", name) for name in (*TUNABLES, "net/netfilter/nf_conntrack_max")]
    return {path.name: path.read_text() for path in paths if path.exists()}
