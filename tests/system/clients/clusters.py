"""The three example services on three hosts, and the faults of those hosts."""

import secrets
import signal
import time
from contextlib import contextmanager

from bridged_hosts import BridgedSite
from nodes import require, until

HOSTS = range(3)
NAMES = [f"192.0.2.{host + 1} h{host + 1}" for host in HOSTS]
CLIENT_ADDRESS = "192.0.2.9/24 dev br0"
# Each app has the QUIC port 7400 and the HTTPS port 8400, plus this number.
APPS = {"counter": 0, "chat": 1, "lock": 2}


class Clusters(BridgedSite):
    """`lock` has an offline authority, and the others a secret. Clients run on the bridge."""

    def boot(self, programs):
        self.programs, self.running = programs, {}
        self.secret = secrets.token_hex(32)
        self.connect(*NAMES)
        self.bridge.names(*NAMES)
        self.bridge.shell(f"ip link set lo up; ip addr add {CLIENT_ADDRESS}")
        self.bridge.shell(f"""cd {self.folder}
            {programs}/lock init --nodes {self.peers('lock')} --dir locks
            cp -r locks/client alice
            {' '.join(self.command('lock'))} certs new client former
            serial=$(openssl x509 -noout -serial -in locks/former/cert.pem | cut -d= -f2)
            {' '.join(self.command('lock'))} certs revoke $serial
            {' '.join(self.command('counter'))} certs new client bob""")
        self.revoked = str(self.folder / "locks/former")
        self.line = (self.folder / "bob/credential").read_text()
        self.credentials = {"counter": self.line, "chat": str(self.folder / "bob"),
                            "lock": str(self.folder / "alice")}
        for host in HOSTS:
            self.serve(host)
        for app in ("counter", "chat"):
            self.call(app, "init")
        self.await_health()

    def peers(self, app):
        return ",".join(f"h{host + 1}:{7400 + APPS[app]}" for host in HOSTS)

    def urls(self, app):
        return [f"https://h{host + 1}:{8400 + APPS[app]}" for host in HOSTS]

    def command(self, app, *variables):
        own = [f"PAXOS_PEERS={self.peers(app)}", f"PAXOS_SECRET={self.secret}"]
        if app == "lock":
            own = [f"PAXOS_CLUSTER={self.folder}/locks/cluster.toml"]
        return ["env", *own, *variables, f"{self.programs}/{app}"]

    def serve(self, host):
        for app, offset in APPS.items():
            folder = self.folder / f"{app}-{host}"
            folder.mkdir(exist_ok=True)
            own = f"PAXOS_NODE={host + 1}" if app == "lock" else f"PAXOS_DIR={folder}"
            line = [*self.command(app, own), "serve", "--http", f"0.0.0.0:{8400 + offset}"]
            with folder.with_suffix(".log").open("a") as log:
                self.running[host, app] = self.start([*self.hosts[host].enter, *line],
                                                     stdout=log, stderr=log)

    def call(self, app, *words):
        result = self.bridge.run(*self.command(app), *words, "--timeout", "50")
        require(result.returncode == 0, f"{app} {words}: {result.stdout}")

    def await_health(self):
        for app in APPS:
            until(f"{app} works", interval=0.2, condition=lambda app=app:
                  self.bridge.run(*self.command(app), "status", "--check").returncode == 0)

    def send(self, host, number):
        for app in APPS:
            self.running[host, app].send_signal(number)

    def kill(self, host, seconds):
        self.send(host, signal.SIGKILL)
        time.sleep(seconds)
        self.serve(host)

    def pause(self, host, seconds):
        self.send(host, signal.SIGSTOP)
        time.sleep(seconds)
        self.send(host, signal.SIGCONT)

    def cut(self, host, seconds):
        self.bridge.shell(f"ip link set p{host + 1} nomaster")
        time.sleep(seconds)
        self.bridge.shell(f"ip link set p{host + 1} master br0")

    @contextmanager
    def without_clients(self):
        self.bridge.shell(f"ip addr del {CLIENT_ADDRESS}")
        yield
        self.bridge.shell(f"ip addr add {CLIENT_ADDRESS}")
