"""A cluster in a folder, whose nodes and clients may run programs of different releases."""

import json
import os
import random
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any, Self

# The time limit of every wait, in seconds.
TIMEOUT = 90
PATIENT = "--timeout 60s"
ADMIN = f"--identity admin {PATIENT}"
# Below the ports that the system gives to clients. No port is used twice.
PORTS = iter(random.sample(range(10_000, 32_000), 22_000))


class Failed(Exception):
    """A check has failed. The message contains the reason."""


def require(condition: object, failure: str) -> None:
    if not condition:
        raise Failed(failure)


def until(description: str, condition: Callable[[], object]) -> None:
    end = time.monotonic() + TIMEOUT
    while not condition():
        require(time.monotonic() < end, f"not within {TIMEOUT} s: {description}")
        time.sleep(0.02)


@cache
def settings_of_tests(program: Path) -> dict[str, str]:
    """Lets a node run in a temporary folder on tmpfs. Releases before 0.6.0 refuse that key."""
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=False)
    found = re.search(r"\((?:framework|program) (\d+)\.(\d+)", version.stdout)
    is_recent = found is not None and (int(found[1]), int(found[2])) >= (0, 6)
    return {"PAXOS_SETTINGS": "allow_volatile_data = true"} if is_recent else {}


def free_port() -> int:
    for port in PORTS:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise Failed("no port is free")


class Deployment:
    """Runs all commands in the folder of the cluster. Kills its processes at the end of `with`."""

    def __init__(self, program: Path, folder: Path, host: str = "127.0.0.1") -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.program = program
        self.folder = folder
        self.file = folder / "cluster.toml"
        self.host = host
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.processes: list[subprocess.Popen[bytes]] = []
        # The ports of nodes that listen behind a relay.
        self.ports: dict[int, int] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        self.kill_all()
        if isinstance(error, Failed):
            for node in self.nodes:
                print(f"node {node}:", *self.log(f"node-{node}").splitlines()[-5:], sep="\n  ")
            if (self.folder / "follow.log").exists():
                print("backup:", *self.log("follow").splitlines()[-5:], sep="\n  ")

    def environment(self, node: int | None = None) -> dict[str, str]:
        """The variables on the host of a node, or else those of an operator."""
        # This keeps the commands away from a cluster that the shell of the user names.
        return {**os.environ, "PAXOS_CLUSTER": "cluster.toml"}

    def attempt(
        self, line: str, program: Path | None = None, node: int | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command. Each ADDRESS in the line becomes a free address."""
        line = re.sub("ADDRESS", lambda _: f"{self.host}:{free_port()}", line)
        return subprocess.run(
            [program or self.program, *line.split()],
            cwd=self.folder,
            env=settings_of_tests(program or self.program) | self.environment(node),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )

    def run(self, line: str, program: Path | None = None, code: int = 0) -> str:
        """Runs a command that must exit with `code`, and returns its output."""
        result = self.attempt(line, program)
        require(result.returncode == code, f"{line}: exit {result.returncode}: {result.stderr}")
        return result.stdout.strip()

    def has_command(self, line: str) -> bool:
        return self.attempt(f"help {line.split()[0]}").returncode == 0

    def is_since(self, release: str) -> bool:
        """Whether the program is of this release, such as 0.3.0, or of a later one."""
        found = re.search(r"\((?:framework|program) ([\d.]+)", self.run("--version"))
        own = found[1] if found else "0.1.0"
        return [int(part) for part in own.split(".")] >= [int(part) for part in release.split(".")]

    @contextmanager
    def using(self, program: Path) -> Iterator[None]:
        """Commands run with another program until the end of `with`."""
        usual = self.program
        self.program = program
        try:
            yield
        finally:
            self.program = usual

    def json(self, line: str, program: Path | None = None) -> Any:
        return json.loads(self.run(f"{line} -o json", program))

    def spawn(
        self, name: str, line: str, program: Path | None = None, node: int | None = None
    ) -> subprocess.Popen[bytes]:
        """Starts a command in the background. `log(name)` returns its output."""
        with (self.folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(
                [program or self.program, *line.split()],
                cwd=self.folder,
                env=settings_of_tests(program or self.program) | self.environment(node),
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
            )
        self.processes.append(process)
        return process

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(errors="replace")

    def configure(self, **settings: object) -> None:
        text = self.file.read_text()
        for name, value in settings.items():
            text, count = re.subn(rf"(?m)^{name} = .*$", f"{name} = {json.dumps(value)}", text)
            require(count == 1, f"no setting {name} in the cluster file")
        self.file.write_text(text)

    def settings(self, node: int) -> Path:
        return self.folder / f"node-{node}" / "settings.toml"

    def start(self, *nodes: int, program: Path | None = None) -> None:
        for node in nodes:
            self.launch(node, program)
        until(f"nodes {nodes} are ready", lambda: all(map(self.is_ready, nodes)))

    def launch(self, node: int, program: Path | None = None) -> None:
        """Like `start`, but does not wait."""
        self.nodes[node] = self.spawn(f"node-{node}", self.serve_line(node), program, node)

    def rejoin(self, node: int, program: Path | None = None) -> None:
        """The node loses its disk, and returns as its next life."""

        def is_healthy() -> bool:
            return self.attempt("status --check", program).returncode == 0

        until("the cluster can lose a disk", is_healthy)
        self.stop(node)
        shutil.rmtree(self.folder / f"node-{node}" / "data")
        self.nodes[node] = self.spawn(f"node-{node}", f"{self.serve_line(node)} --rejoin", program)
        until(f"node {node} rejoins", lambda: self.is_ready(node) and is_healthy())

    def serve_line(self, node: int) -> str:
        bind = f"--bind 127.0.0.1:{self.ports[node]}" if node in self.ports else ""
        return f"serve --node {node} --until-stdin-closes {bind}"

    def is_ready(self, node: int) -> bool:
        require(self.nodes[node].poll() is None, f"node {node} does not start")
        return f"node {node} ready" in self.log(f"node-{node}")

    def await_caught_up(self) -> None:
        def is_caught_up() -> bool:
            status = self.json("status")
            running = [node for node in status["nodes"] if node["node"] in self.nodes]
            applied = {node["applied"] for node in running if node["role"] != "witness"}
            return bool(status["leader"]) and len(applied) == 1

        until("the running replicas have applied the same slots", is_caught_up)

    def stop(self, node: int) -> None:
        self.nodes.pop(node).communicate(timeout=TIMEOUT)

    def kill_all(self) -> None:
        for process in self.processes:
            process.kill()
        for process in self.processes:
            process.wait()
