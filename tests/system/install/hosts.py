"""Hosts with a real systemd. Each is this machine's file system below an overlay, booted by
systemd-nspawn in a network namespace. Nothing that they write reaches this machine."""

import os
import re
import shutil
import signal
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

from nodes import Failed, info, require_command, skip, until

USER = "operator1"
HOME = f"/srv/{USER}"
PATH = "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
RELEASES = {"0.4.0": "0b0c33af", "0.5.0": "96905ed9"}
# The hierarchies in which systemd tracks its processes.
CGROUPS = [path for path in map(Path, ("/sys/fs/cgroup", "/sys/fs/cgroup/systemd",
                                       "/sys/fs/cgroup/unified"))
           if (path / "cgroup.procs").exists()]


def run(*line):
    subprocess.run(line, check=True)


def blocks(page):
    """The shell commands on a page of the manual."""
    text = (Path(__file__).resolve().parents[3] / "docs/operate" / page).read_text()
    return re.findall(r"^```sh\n(.*?)^```", text, re.M | re.S)


def released(path: str, release: str = "0.4.0") -> str:
    """The text of a file in a release."""
    line = ["git", "-C", Path(__file__).parent, "show", f"{RELEASES[release]}:{path}"]
    return subprocess.run(line, capture_output=True, text=True, check=True).stdout


class Hosts(ExitStack):
    """Hosts with the addresses 10.0.0.1, 10.0.0.2, ... on one bridge, without a route elsewhere."""

    def __init__(self, folder):
        super().__init__()
        if os.geteuid() != 0:
            skip("booting hosts needs root")
        for command, package in (("systemd-nspawn", "systemd-container"), ("ip", "iproute2"),
                                 ("sudo", "sudo"), ("curl", "curl"), ("man", "man-db")):
            require_command(command, package)
        self.folder, self.name = folder, f"pxi{os.getpid()}"

    def boot(self, count):
        bridge = self.namespace("b")
        run("ip", "-n", bridge, "link", "add", "br0", "up", "type", "bridge")
        hosts = [self.start(number, bridge) for number in range(1, count + 1)]
        for host in hosts:
            host.await_boot()
            self.push(host.print_journal_after_failure)
        return hosts

    def namespace(self, suffix):
        name = f"{self.name}{suffix}"
        if subprocess.run(["ip", "netns", "add", name], check=False).returncode:
            skip("network namespaces cannot be created")
        self.callback(run, "ip", "netns", "del", name)
        return name

    def start(self, number, bridge):
        name = self.namespace(number)
        run("ip", "-n", bridge, "link", "add", f"h{number}", "up", "master", "br0",
            "type", "veth", "peer", "name", "e0", "netns", name)
        run("ip", "-n", name, "addr", "add", f"10.0.0.{number}/24", "dev", "e0")
        for link in ("e0", "lo"):
            run("ip", "-n", name, "link", "set", link, "up")
        # The upper layer must be outside the lower one, so it is a file system of its own.
        layers = self.folder / name
        layers.mkdir()
        self.mount(layers, "tmpfs")
        for part in ("upper", "work", "root"):
            (layers / part).mkdir()
        options = f"lowerdir=/,upperdir={layers}/upper,workdir={layers}/work"
        self.mount(layers / "root", "overlay", "-o", options)
        groups = [hierarchy / name for hierarchy in CGROUPS]
        for group in groups:
            group.mkdir()
            self.callback(remove_cgroup, group)
        host = Host(name, layers, groups)
        self.callback(host.halt)
        return host

    def mount(self, path, kind, *options):
        run("mount", "-t", kind, *options, kind, path)
        self.callback(run, "umount", "--lazy", path)


def remove_cgroup(group):
    def remove():
        with suppress(OSError):
            for folder, _, _ in os.walk(group, topdown=False):
                os.rmdir(folder)
        return not group.exists()

    until(f"{group} is empty", remove)


class Host:
    """A booted host, with a user who may use sudo."""

    def __init__(self, name, layers, groups):
        self.root, self.init = layers / "root", None
        self.home = self.root / HOME.lstrip("/")
        (self.root / f"etc/sudoers.d/{USER}").write_text(f"{USER} ALL=(ALL) NOPASSWD: ALL\n")
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost {name}\n")
        (self.root / "etc/hostname").write_text(f"{name}\n")
        (self.root / "usr/sbin/policy-rc.d").unlink(missing_ok=True)
        # The services of this machine must not start there.
        for wanted in (self.root / "etc/systemd/system").glob("*.wants"):
            shutil.rmtree(wanted)
        join = "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups)
        self.log = layers / "console"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                ["sh", "-ec", join + 'exec "$@"', "sh", "systemd-nspawn", "--quiet", "--boot",
                 "--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off",
                 f"--machine={name}", f"--directory={self.root}",
                 f"--network-namespace-path=/run/netns/{name}", "--", "--unit=basic.target"],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    def await_boot(self):
        def init():
            if self.process.poll() is not None:
                raise Failed(f"systemd-nspawn has ended: {self.log.read_text()[-2000:]}")
            pid = self.process.pid
            for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
                if Path(f"/proc/{child}/root/run/systemd/private").exists():
                    return child
            return None

        self.init = until("systemd runs", init)
        self.as_root(f"systemctl start basic.target && useradd -m -d {HOME} {USER}")

    def command(self, script, user):
        """The command line that runs a shell script on the host."""
        home = HOME if user == USER else "/"
        return ["nsenter", "--target", self.init, "--all", "setpriv", f"--reuid={user}",
                f"--regid={user}", "--clear-groups", "env", "-i", f"--chdir={home}",
                f"PATH={PATH}", f"HOME={home}", "bash", "-euo", "pipefail", "-c", script]

    def run(self, script, user=USER, code=0):
        """Runs a shell script, and returns its output."""
        done = subprocess.run(self.command(script, user), stdin=subprocess.DEVNULL, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120,
                              check=False)
        if done.returncode != code:
            raise Failed(f"exit code {done.returncode} of\n{script}\n{done.stdout}")
        return done.stdout.strip()

    def as_root(self, script):
        return self.run(script, user="0")

    def receive(self, *paths):
        """Copies files into the home of the user, as scp would."""
        run("cp", "-r", *paths, self.home)
        self.as_root(f"chown -R {USER}: {HOME}")

    def print_journal_after_failure(self, failure: type | None, *_: object) -> None:
        if failure:
            info(self.as_root("journalctl --no-pager --lines 15 --unit paxos-counter"))

    def halt(self):
        if self.init and self.process.poll() is None:
            os.kill(int(self.init), signal.SIGKILL)
        elif self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
