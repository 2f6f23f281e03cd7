"""Runs nodes as processes, for the test scripts in this folder. Needs only Python 3."""

import functools
import json
import os
import random
import re
import secrets
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

# The exit code of a test that cannot run on this machine.
EXIT_SKIPPED = 75
# The exit code of a command that no node has answered.
NO_ANSWER = 69
# The time in seconds that a node may take to shut down.
SHUTDOWN_TIMEOUT = 60
# The table of each setting that tests give to a cluster. Other settings have none.
TABLES = {"policy": "election.", "heartbeat_interval": "election.", "suspect_after": "election.",
          "spread": "election.", "segment_bytes": "log.", "every_bytes": "snapshots."}


class Failed(Exception):
    """The test has failed. The message contains the reason."""


class DiskStalled(Failed):
    """A disk of this machine stalled, so the nodes may have had a reason for what they did."""


def repeat_after_stalls(test, *arguments):
    """Returns the result of a test. Repeats it twice at most, while disks of this machine stall."""
    for _ in range(2):
        try:
            return test(*arguments)
        except DiskStalled as stalled:
            info(f"{stalled}, but a disk stalled: once more")
    return test(*arguments)


def skip(reason):
    """Ends a test that cannot run on this machine. The last line is the reason."""
    print(reason, flush=True)
    sys.exit(EXIT_SKIPPED)


def info(text):
    print(text, flush=True)


def require(condition, description):
    if not condition:
        raise Failed(description)


def require_goal(condition: bool, description: str) -> None:
    """For a measured figure. The inputs of tests/bench/short-runs are too small to reach a goal."""
    if not condition and os.environ.get("SHORT_RUN"):
        info(f"missed in a short run: {description}")
    else:
        require(condition, description)


def require_command(command, package):
    """Installs a missing system command if possible. Skips the test otherwise."""
    if shutil.which(command):
        return
    if os.geteuid() == 0 and shutil.which("apt-get"):
        try:
            for words in (["update"], ["install", "-y", "--no-install-recommends", package]):
                subprocess.run(["apt-get", "-q", "-o", "DPkg::Lock::Timeout=200", *words],
                               stdout=sys.stderr, timeout=300, check=False)
        except subprocess.TimeoutExpired:
            pass
    if not shutil.which(command):
        skip(f"the command {command} ({package}) is missing")


def require_strace():
    """Skips the test if strace is missing or not permitted."""
    require_command("strace", "strace")
    result = subprocess.run(["strace", "-f", "-qq", "-o", "/dev/null", "true"],
                            capture_output=True, text=True, check=False)
    if result.returncode != 0:
        skip(f"strace cannot be used here: {result.stderr.strip()}")


def until(description, condition, timeout=60, interval=0.01):
    """Waits until a condition returns a true value, and returns that value."""
    end = time.monotonic() + timeout
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > end:
            raise Failed(f"not within {timeout} s: {description}")
        time.sleep(interval)


def claimed_ports():
    """Yields free ports, each once. As in `free_addresses`, a socket on the first port of a block
    keeps other tests from that block until this process ends."""
    def bind(port, kind):
        one = socket.socket(socket.AF_INET, kind)
        try:
            one.bind(("127.0.0.1", port))
            return one
        except OSError:
            one.close()
            return None

    blocks = range(10_000, 32_000, 50)
    claims = []
    for first in random.SystemRandom().sample(blocks, len(blocks)):
        if claim := bind(first, socket.SOCK_DGRAM):
            claims.append(claim)
            for port in range(first + 1, first + blocks.step):
                if bind(port, socket.SOCK_DGRAM) and bind(port, socket.SOCK_STREAM):
                    yield port
    raise Failed("there are not enough free ports on loopback")


PORTS = claimed_ports()
PORTS_LOCK = threading.Lock()


def free_addresses(count):
    """Free addresses on loopback. Their ports are below those that the system gives to clients, so
    that no client takes the port of a node that restarts."""
    with PORTS_LOCK:
        return [f"127.0.0.1:{next(PORTS)}" for _ in range(count)]


def main(test):
    """Calls `test` with a temporary folder and prints the result that it returns. Removes the
    folder, also after a failure or a signal."""
    def interrupt(number, _):
        raise Failed(f"stopped by signal {number}")

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupt)
    folder = Path(tempfile.mkdtemp(prefix="paxos-test-"))
    try:
        info(test(folder))
    except Failed as failed:
        info(f"FAILED: {failed}")
        sys.exit(1)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def output_of(line: list[str], name: str, timeout: float | None = 180,
              codes: tuple[int, ...] = (0,)) -> str:
    """Runs a command, whose exit code must be one of `codes`."""
    result = subprocess.run(line, capture_output=True, text=True, timeout=timeout, check=False)
    if result.returncode not in codes:
        raise Failed(f"{name} exited with {result.returncode}: {result.stderr.strip()}")
    return result.stdout.strip()


@functools.cache
def settings_of_tests(binary: str) -> str:
    """Lets a node run in a temporary folder on tmpfs. Releases before 0.6.0 refuse that key."""
    version = output_of([binary, "--version"], "--version")
    found = re.search(r"(?:framework|program) (\d+)\.(\d+)", version)
    is_recent = found is not None and (int(found[1]), int(found[2])) >= (0, 6)
    return "allow_volatile_data = true\n" if is_recent else ""


def life_of(data: Path) -> str | None:
    """Tells the lives of a node apart, by the random key that each new log gets. `None` if the data
    directory has no log."""
    try:
        return str(json.loads((data / "identity.json").read_text())["key"]["secret"])
    except FileNotFoundError:
        return None


class Cluster:
    """A cluster whose nodes are child processes. As in the README, they have a list of peers and a
    secret, so they rejoin after a loss and restart after a panic. Its clients are admins."""

    # A node that has lost its data does not exit, but waits for its cluster.
    ready_timeout: float | None = 120

    def __init__(self, binary, folder, nodes=3, http=False, **settings):
        """With `http`, each node serves HTTP on its address, too."""
        # A founding numbers the nodes in the order of their addresses.
        self.arrange(binary, folder, sorted(free_addresses(nodes)), http)
        self.variables = [f"PAXOS_PEERS={','.join(self.addresses)}",
                          f"PAXOS_SECRET={secrets.token_hex(32)}"]
        self.settings = "\n".join(f"{TABLES.get(name, '')}{name} = {json.dumps(value)}"
                                  for name, value in settings.items())
        for node_folder in self.node_folders.values():
            node_folder.mkdir(parents=True)

    def arrange(self, binary: Path | str, folder: Path, addresses: list[str], http: bool) -> None:
        """Chooses the places of the nodes, and creates nothing."""
        self.binary, self.folder = str(Path(binary).resolve()), folder
        self.addresses, self.file = addresses, folder / "cluster.toml"
        self.nodes = range(1, len(addresses) + 1)
        self.http = dict(zip(self.nodes, self.addresses)) if http else {}
        self.running = {}
        # A command that runs a node in each of its starts.
        self.wrappers = {}
        self.node_folders = {node: folder / f"node-{node}" for node in self.nodes}
        # The life with which each node was first ready.
        self.lives: dict[int, str | None] = {}
        # The options that a client command needs to act as an admin.
        self.as_admin: list[str] = []

    def data(self, node):
        """The data directory of a node."""
        return self.node_folders[node] / "data"

    def first_segment(self, node: int) -> int:
        """The number of the oldest segment of a node's log. A founding can already trim some."""
        return min(int(file.stem[4:]) for file in self.data(node).glob("log-*.seg"))

    def program(self, *words: str) -> list[str]:
        """The command line of the program, with the variables that all hosts share."""
        return ["env", *self.variables, self.binary, *words]

    def on_host(self, node: int, *words: str) -> list[str]:
        """The command line of a command that uses the folder of a node."""
        return ["env", *self.variables, f"PAXOS_DIR={self.node_folders[node]}",
                f"PAXOS_ADDRESS={self.addresses[node - 1]}",
                f"PAXOS_SETTINGS={settings_of_tests(self.binary)}{self.settings}",
                self.binary, *words]

    def command(self, *words):
        """The command line of a client command."""
        # Without the option, `bench` and `torture` would start their own nodes.
        return self.program(*words, "--cluster", "peers")

    def without_search(self, *words: str) -> list[str]:
        """A client command that knows the nodes from a file. With a list of peers, it would exit if
        no node answers within its first timeout."""
        return [self.binary, *words, "--cluster", str(self.file)]

    def serve(self, node, wrapper=()):
        """Starts a node without waiting for it. `wrapper` is a command that runs the node, such as
        strace."""
        line = [*self.wrappers.get(node, ()), *wrapper]
        line += self.on_host(node, "serve", "--until-stdin-closes")
        line += ["--http", self.http[node]] if self.http else []
        log = open(self.folder / f"node-{node}.log", "ab")
        # A new process group, so that the wrapper is killed together with the node.
        process = subprocess.Popen(
            line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, start_new_session=True,
            env={"PAXOS_SETTINGS": settings_of_tests(self.binary), **os.environ},
        )
        log.close()
        self.running[node] = process
        return process

    def await_ready(self, node):
        """Waits until a node is ready. Returns `False` if it exits instead."""
        process, printed = self.running[node], b""
        while f"node {node} ready".encode() not in printed:
            if not select.select([process.stdout], [], [], self.ready_timeout)[0]:
                raise Failed(f"node {node} is not ready after {self.ready_timeout} s; the end of "
                             f"its log:\n{self.log_tail(node)}")
            more = os.read(process.stdout.fileno(), 1 << 16)
            if not more:
                process.wait()
                return False
            printed += more
        self.require_same_life(node)
        return True

    def start(self, *nodes, wrapper=()):
        """Starts nodes and waits until they are ready. The first start needs all nodes, and founds
        the cluster."""
        for node in nodes:
            self.serve(node, wrapper)
        self.found_once()
        for node in nodes:
            if not self.await_ready(node):
                raise Failed(f"node {node} does not start; the end of its log:\n"
                             f"{self.log_tail(node)}")

    def found_once(self) -> None:
        if self.lives:
            return
        try:
            output_of(self.program("init"), "init")
        except Failed as failed:
            raise Failed("\n".join([*map(self.log_tail, self.running), str(failed)])) from None
        shutil.copy(self.node_folders[1] / "cluster.toml", self.file)
        line = ["env", f"--chdir={self.folder}", *self.program("certs", "new", "client", "client")]
        output_of(line, "certs new")

    def require_same_life(self, *nodes: int) -> None:
        """A node that rejoins gets all data from its peers, so no client would notice its loss."""
        for node in nodes:
            life = life_of(self.data(node))
            if not life or self.lives.setdefault(node, life) != life:
                raise Failed(f"node {node} has lost its data and begun a new life; the end of its "
                             f"log:\n{self.log_tail(node)}")

    def counter_values(self, *options: str) -> list[int]:
        """The counter on redb also stores the argument of `on_restore`, which this leaves out."""
        listed = self.run_json("list", *options, "--timeout", "60s")["counters"]
        return [counter["value"] for counter in listed if counter["name"] != "first number"]

    def restarts(self, node: int) -> int:
        """How often the service of a node has failed without an end of its process."""
        return self.log(node).count("restarting in ")

    def require_no_recovery(self) -> None:
        """No node has hidden a fault by a rejoin or by a restart."""
        self.require_same_life(*self.nodes)
        for node in self.nodes:
            if self.restarts(node):
                raise Failed(f"the service of node {node} has failed: "
                             f"{re.search('restarting in .*', self.log(node))[0]}")

    def kill(self, *nodes):
        """Kills nodes with SIGKILL at the same time, so that none can react to the others."""
        for node in nodes:
            os.killpg(self.running[node].pid, signal.SIGKILL)
        for node in nodes:
            self.reap(node)

    def stop(self, node):
        """Shuts a node down by closing its stdin. Returns its exit code."""
        self.running[node].stdin.close()
        self.running[node].wait(timeout=SHUTDOWN_TIMEOUT)
        return self.reap(node)

    def reap(self, node):
        """Waits until a node has exited, and returns its exit code."""
        process = self.running.pop(node)
        process.wait()
        process.stdout.close()
        return process.returncode

    def log(self, node):
        """The log messages of a node."""
        return (self.folder / f"node-{node}.log").read_text(errors="replace")

    def log_tail(self, node):
        """The last log messages of a node."""
        return "\n".join(self.log(node).splitlines()[-12:])

    def disk_stalls(self, *nodes):
        """How often these nodes have reported that their disk stalled."""
        return sum(self.log(node).count("the log cannot write values") for node in nodes)

    def run(self, *words, timeout=180, codes=(0,)):
        """Runs a client command and returns its output. Its exit code must be one of `codes`."""
        return output_of(self.command(*words), " ".join(map(str, words)), timeout, codes)

    def run_json(self, *words):
        return json.loads(self.run(*words, "-o", "json"))

    def status(self):
        """The output of `status`, also if no node answers in time."""
        line = self.without_search("status", "-o", "json")
        return json.loads(output_of(line, "status", codes=(0, NO_ANSWER)))

    def leader(self):
        """Waits until there is a leader, and returns it."""
        return until("a node leads", lambda: self.status().get("leader"))

    def await_caught_up(self, timeout=60):
        """Waits until all nodes have applied the same slots."""
        until("all nodes have applied the same slots", self.is_caught_up, timeout)

    def is_caught_up(self):
        applied = [node.get("applied") for node in self.status()["nodes"]]
        return applied[0] and all(one == applied[0] for one in applied)

    def verify_log(self, node):
        """Checks the log of a stopped node."""
        text = output_of(self.on_host(node, "log", "verify"), "log verify")
        if not text.endswith("intact"):
            raise Failed(f"the log of node {node} is damaged: {text}")
        return text

    def close(self):
        """Kills all running nodes."""
        for process in self.running.values():
            try:
                os.killpg(process.pid, signal.SIGKILL)
            except ProcessLookupError:
                pass
            process.wait()
        self.running.clear()


class FileCluster(Cluster):
    """A cluster from `init --nodes`, for tests that need its files, its authority or other roles. A
    node ends after a loss of data, and after a panic."""

    # The start with a large state can take minutes.
    ready_timeout = None

    def __init__(self, binary, folder, nodes=3, http=False, last_is=None, addresses=None,
                 **settings):
        """`last_is` is an option of `init` that gives the last node another role, such as
        --witnesses. `addresses` replace the free ones on loopback."""
        self.arrange(binary, folder, addresses or free_addresses(nodes), http)
        self.as_admin = ["--identity", str(folder / "admin")]
        voters = self.addresses[:-1] if last_is else self.addresses
        line = self.program("init", "--nodes", ",".join(voters), "--dir", str(folder))
        line += [last_is, self.addresses[-1]] if last_is else []
        output_of(line, "init")
        text = self.file.read_text()
        for name, value in settings.items():
            value = f'"{value}"' if isinstance(value, str) else value
            text, count = re.subn(rf"(?m)^{name} = .*$", f"{name} = {value}", text)
            if count != 1:
                raise Failed(f"no setting {name} in the cluster file")
        self.file.write_text(text)

    def program(self, *words: str) -> list[str]:
        return [self.binary, *words]

    def on_host(self, node: int, *words: str) -> list[str]:
        return self.command(*words, "--node", str(node), "--identity", str(self.node_folders[node]))

    def command(self, *words):
        return self.without_search(*words)

    def found_once(self) -> None:
        """`init --nodes` has created the data of all nodes."""

    def require_same_life(self, *nodes: int) -> None:
        """These nodes do not rejoin."""


class Torture:
    """Clients that increment and read a new counter, each with one outstanding operation.

    A client repeats each increment under the same request id until it gets an answer, and no two
    increments return the same value. If an acknowledged increment is lost, a value appears twice.
    If an increment runs twice, the counter is too high. `counter torture` checks both at the end.
    """

    def __init__(self, cluster, clients, ops=None, timeout=1):
        """Each client makes `ops` operations, or continues until `check` is called. It repeats an
        operation for `timeout` seconds, and for at least a minute."""
        self.clients, self.ops = clients, ops
        self.history = cluster.folder / "history.jsonl"
        self.history.unlink(missing_ok=True)
        line = cluster.without_search("torture", "--clients", str(clients))
        line += ["--timeout", f"{timeout}s"]
        line += ["--ops", str(ops)] if ops else ["--until-stdin-closes"]
        line += ["--history", str(self.history)]
        self.process = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                        stderr=subprocess.PIPE, text=True, start_new_session=True)
        self.offset, self.rest, self.count = 0, b"", 0

    def acknowledged(self):
        """The number of acknowledged increments in the history file so far."""
        if self.history.exists():
            with open(self.history, "rb") as history:
                history.seek(self.offset)
                new = history.read()
            self.offset += len(new)
            *lines, self.rest = (self.rest + new).split(b"\n")
            self.count += sum(b'"ok"' in line and b'"incr"' in line for line in lines)
        return self.count

    def finished(self):
        return self.process.poll() is not None

    def check(self, timeout=180, may_be_suspected=False):
        """Waits until all clients have finished, and checks that every increment counted exactly
        once. Returns the value of the counter. With `may_be_suspected`, as many increments as there
        are clients may have an unknown outcome, if two nodes have died with the first of them."""
        try:
            out, err = self.process.communicate(timeout=timeout)
        except subprocess.TimeoutExpired:
            raise Failed("the clients did not finish in time") from None
        last = (out.strip().splitlines() or [""])[-1]
        found = re.fullmatch(
            r"acknowledged (\d+), counter (\d+), lost 0, doubled 0(?:, unknown (\d+))?", last)
        if self.process.returncode != 0 or not found:
            raise Failed(f"{last}: {err.strip()}")
        increments, counter, unknown = map(int, found.groups("0"))
        unknown_max = self.clients if may_be_suspected and "suspected" in err else 0
        if unknown > unknown_max or not increments <= counter <= increments + unknown:
            raise Failed(f"{last}: {err.strip()}")
        if self.ops and increments != self.clients * (self.ops - self.ops // 4):
            raise Failed(f"only {increments} increments were acknowledged")
        if unknown:
            info(f"{last}: {err.strip()}")
        return counter

    def close(self):
        if not self.finished():
            self.process.kill()
            self.process.wait()


class ChatWriter:
    """A client that writes numbered messages to a chat room, and records the sequence number of each.
    It repeats a message for up to a minute."""

    def __init__(self, cluster, room, name, rate):
        line = cluster.command("say", room, "-", "--timeout", "60s")
        self.name, self.rate, self.acknowledged = name, rate, []
        self.process = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                        stderr=subprocess.PIPE, text=True)
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=work) for work in (self.write, self.read)]
        for thread in self.threads:
            thread.start()

    def write(self):
        number = 0
        try:
            while not self.stopping.is_set():
                number += 1
                self.process.stdin.write(f"{self.name} says {number}\n")
                self.process.stdin.flush()
                self.stopping.wait(1 / self.rate)
            self.process.stdin.close()
        except BrokenPipeError:
            pass  # The process exited early. `finish` reports the reason.

    def read(self):
        for line in self.process.stdout:
            self.acknowledged.append(int(line.removeprefix("#")))

    def finish(self):
        """Waits until all messages are acknowledged. Returns their texts by sequence number."""
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        if self.process.wait() != 0:
            raise Failed(f"{self.name} could not write: {self.process.stderr.read().strip()}")
        return {seq: f"{self.name} says {n}" for n, seq in enumerate(self.acknowledged, 1)}

    def close(self):
        self.stopping.set()
        self.process.kill()
        self.process.wait()
