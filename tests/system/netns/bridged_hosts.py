"""Hosts on one bridge. Each is a set of namespaces without a route to the outside."""

import os
import subprocess
from contextlib import ExitStack

from nodes import require, require_command, skip

NAMESPACES = ["--mount", "--net", "--uts"]


def require_namespaces():
    require_command("ip", "iproute2")
    require_command("unshare", "util-linux")
    trial = "ip link add br0 type bridge && ip addr add 2001:db8::1/64 dev br0"
    if subprocess.run(["unshare", *NAMESPACES, "sh", "-c", trial]).returncode:
        skip("namespaces with a bridge and IPv6 cannot be created: that needs root")


class BridgedHost:
    def __init__(self, site, name):
        self.site, self.hosts = site, site.folder / f"{name}.hosts"
        holder = site.start(["unshare", *NAMESPACES, "cat"], stdout=subprocess.PIPE)
        print(file=holder.stdin, flush=True)
        require(holder.stdout.readline(), "the namespaces were not created")
        self.pid = holder.pid
        self.enter = ["nsenter", f"--target={self.pid}", *NAMESPACES]
        self.names()
        self.replace("nsswitch.conf", "hosts: files")
        self.shell(f"hostname {name}; ip link set lo up; mount --bind {self.hosts} /etc/hosts")

    def replace(self, file, text):
        own = self.site.folder / f"{self.pid}-{file}"
        own.write_text(f"{text}\n")
        self.shell(f"mount --bind {own} /etc/{file}")

    def names(self, *lines):
        self.hosts.write_text("\n".join(["127.0.0.1 localhost", "::1 localhost", *lines, ""]))

    def run(self, *line):
        return subprocess.run([*self.enter, *line], env=self.site.environment, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=60)

    def require(self, *line):
        result = self.run(*line)
        require(result.returncode == 0, f"{line}: {result.stdout}")

    def shell(self, script):
        self.require("sh", "-ec", script)


class BridgedSite(ExitStack):
    """Three hosts, and the processes on them."""

    host_class = BridgedHost

    def __init__(self, folder):
        super().__init__()
        folder.mkdir()
        self.folder = folder
        self.environment = {"PATH": os.environ["PATH"]}

    def start(self, line, **streams):
        process = self.enter_context(subprocess.Popen(
            line, env=self.environment, stdin=subprocess.PIPE, text=True, **streams))
        self.callback(process.kill)
        return process

    def connect(self, *names):
        self.bridge = self.host_class(self, "bridge")
        self.bridge.shell("ip link add br0 up type bridge mcast_snooping 0")
        self.hosts = [self.add_host(number, *names) for number in (1, 2, 3)]
        return self.hosts

    def add_host(self, number: int, *names: str) -> BridgedHost:
        host = self.host_class(self, f"h{number}")
        self.bridge.shell(
            f"ip link add p{number} up master br0 type veth peer name e0 netns {host.pid}")
        # Unlike a real link, a virtual one would pass a batch of packets of any size.
        host.shell(f"ip link set e0 up gso_max_segs 1; ip addr add 192.0.2.{number}/24 dev e0;"
                   f"ip addr add 2001:db8::{number}/64 dev e0 nodad")
        host.names(*names)
        return host
