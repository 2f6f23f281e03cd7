"""Runs the services of a Compose file without a container engine: each is a process in namespaces
of its own, with the variables and the user of the Containerfile."""

import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import Any

from bridged_hosts import BridgedHost, BridgedSite
from nodes import SHUTDOWN_TIMEOUT, require

CONTAINERFILE = (Path(__file__).resolve().parents[3] / "apps/packaging/Containerfile").read_text()
# The keys of a service. The test refuses any other, so that it ignores no change of the file.
NOT_EMULATED = {"image", "networks", "restart", "stop_grace_period"}
EMULATED = {"environment", "hostname", "volumes", "ports", "cap_drop", "security_opt"}
# The commands of Docker that leave the containers running.
DOCKER = """
docker() {
    [ "$1" = compose ] && shift
    case $1 in
    exec)
        shift
        local folder=/
        [ "$1" != -T ] || shift
        [ "$1" != -w ] || { folder=$2 && shift 2; }
        "in_$1" env --chdir "$folder" "${@:2}" ;;
    cp) cp -r "$CONTAINERS/${2/://}" "$3" ;;
    *) echo "docker compose $1 is not emulated" >&2 && return 64 ;;
    esac
}
"""


def instructions(name: str) -> list[str]:
    """The arguments of each such instruction of the Containerfile."""
    return re.findall(rf"^{name} (.*)", CONTAINERFILE, re.M)


IMAGE_VARIABLES = dict(pair.split("=") for line in instructions("ENV") for pair in line.split())
USER, GROUP = instructions("USER")[0].split(":")


class ComposeProject:
    """The containers and volumes of the file `compose.yaml` in a folder."""

    def __init__(self, folder: Path, compose: Path, program: Path) -> None:
        self.folder, self.compose, self.program = folder, compose, program
        self.volumes = folder / "volumes"
        self.site: BridgedSite | None = None
        self.starts = 0
        self.nodes: list[subprocess.Popen[str]] = []
        # Shell functions that lead to the running containers.
        self.functions = ""

    def run(self, script: str, code: int = 0) -> str:
        """Runs each line on the machine of the containers, and returns their output."""
        output = ""
        for line in script.splitlines():
            if line == "docker compose up -d":
                self.up()
            elif line in ("docker compose down", "docker compose down --volumes"):
                self.down()
                if line.endswith("--volumes"):
                    shutil.rmtree(self.volumes)
            else:
                output += self.shell(line, code)
        return output.strip()

    def shell(self, line: str, code: int) -> str:
        enter = self.site.bridge.enter if self.site else []
        script = f"cd {self.folder}\n{DOCKER}{self.functions}{line}"
        done = subprocess.run([*enter, "bash", "-euo", "pipefail", "-c", script], text=True,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, timeout=180, check=False)
        require(done.returncode == code,
                f"exit code {done.returncode} of {line}\n{done.stdout}{self.log_tails()}")
        return done.stdout

    def services(self) -> dict[str, Any]:
        done = subprocess.run([self.compose, "config", "--format", "json"], cwd=self.folder,
                              capture_output=True, text=True, check=False)
        require(done.returncode == 0 and not done.stderr, f"docker-compose config: {done.stderr}")
        services: dict[str, Any] = json.loads(done.stdout)["services"]
        for name, service in services.items():
            keys = {key for key, value in service.items() if value is not None}
            require(keys - NOT_EMULATED == EMULATED, f"the service {name} has the keys {keys}")
        return services

    def up(self) -> None:
        """As with Docker, a new container can get the former address of another one."""
        services = self.services()
        require(len(services) == 3, f"the file has the services {list(services)}")
        self.starts += 1
        self.site = BridgedSite(self.folder / f"containers-{self.starts}")
        numbers = {name: (index + self.starts) % 3 + 1 for index, name in enumerate(services)}
        hosts = self.site.connect(*(f"192.0.2.{n} {name}" for name, n in numbers.items()))
        self.site.bridge.shell("ip addr add 192.0.2.100/24 dev br0")
        self.functions = f"CONTAINERS={self.site.folder}\n"
        published = []
        for name, service in services.items():
            self.start(self.site, name, service, hosts[numbers[name] - 1])
            for port in service["ports"]:
                target = f"192.0.2.{numbers[name]}:{port['target']}"
                published.append(f"--connect-to localhost:{port['published']}:{target}")
        options = " ".join(["--noproxy localhost -sS", *published])
        self.functions += f'curl() {{ command curl {options} "$@"; }}\n'

    def start(self, site: BridgedSite, name: str, service: dict[str, Any],
              host: BridgedHost) -> None:
        files = site.folder / name
        [volume] = service["volumes"]
        source, target = self.volumes / volume["source"], volume["target"]
        # A new volume takes the owner of its folder in the image. /tmp comes last, because it
        # hides the sources of the other mounts.
        host.shell(f"""hostname {service['hostname']}
                       mkdir -p {source} {files}/tmp {files}/bin
                       chown {USER}:{GROUP} {source} {files}/tmp
                       install {self.program} {files}/bin/counter
                       mount --bind {files}/bin /usr/local/bin
                       mount -t tmpfs state /var/lib
                       mkdir {target}
                       mount --bind {source} {target}
                       mount --bind {files}/tmp /tmp""")
        variables = {"PATH": "/usr/local/bin:/usr/bin", **IMAGE_VARIABLES, **service["environment"]}
        enter = [*host.enter, "setpriv", f"--reuid={USER}", f"--regid={GROUP}", "--clear-groups",
                 "--no-new-privs", "--bounding-set=-all", "env", "-i",
                 *(f"{key}={value}" for key, value in variables.items())]
        self.functions += f'in_{name}() {{ {shlex.join(enter)} "$@"; }}\n'
        with open(files / "log", "w") as log:
            line = [*enter, "counter", *json.loads(instructions("CMD")[0])]
            self.nodes.append(site.start(line, stdout=log, stderr=log))

    def logs(self) -> dict[str, str]:
        logs = sorted(self.site.folder.glob("*/log")) if self.site else []
        return {log.parent.name: log.read_text() for log in logs}

    def log_tails(self) -> str:
        return "".join(f"\n{name}:\n{log[-2000:]}" for name, log in self.logs().items())

    def down(self) -> None:
        for node in self.nodes:
            node.terminate()
        codes = [node.wait(SHUTDOWN_TIMEOUT) for node in self.nodes]
        require(not any(codes), f"the hosts have ended with {codes}{self.log_tails()}")
        self.close()

    def close(self) -> None:
        if self.site:
            self.site.close()
        self.site, self.nodes, self.functions = None, [], ""
