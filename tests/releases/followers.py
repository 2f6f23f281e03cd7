"""A continuous backup into a folder of a deployment."""

import shutil
from pathlib import Path

from deployment import ADMIN, TIMEOUT, Deployment, require, until

FOLDER = "followed"
EXIT_TERMINATED = 143


class Follower:
    """Runs `backup --follow`. A later follower continues in the same folder."""

    def __init__(self, cluster: Deployment, program: Path | None = None, options: str = "") -> None:
        self.cluster = cluster
        self.program = program
        line = f"backup --follow {FOLDER} {options} {ADMIN}"
        self.process = cluster.spawn("follow", line, program)
        self.await_output("following")

    def await_output(self, text: str) -> None:
        until(f"the backup prints `{text}`", lambda: self._has_printed(text))

    def await_command(self, text: str) -> None:
        """Waits until the folder has a command with this text."""

        def has_command() -> bool:
            self._require_running()
            return text in self.cluster.attempt(f"backup --commands {FOLDER}", self.program).stdout

        until(f"the backup has the command `{text}`", has_command)

    def stop(self) -> None:
        self.process.terminate()
        require(self.process.wait(TIMEOUT) == EXIT_TERMINATED, self.cluster.log("follow"))

    def _has_printed(self, text: str) -> bool:
        self._require_running()
        return text in self.cluster.log("follow")

    def _require_running(self) -> None:
        require(self.process.poll() is None, f"the backup has ended: {self.cluster.log('follow')}")


def add_base(cluster: Deployment) -> None:
    """Continues the folder until it has a further base. The log must lead to that base."""
    follower = Follower(cluster, options="--base-every 0s")
    follower.await_output("base after")
    follower.stop()


def copy_folder(cluster: Deployment, target: Path) -> Path:
    unfinished = shutil.ignore_patterns(".unfinished-*")
    return shutil.copytree(cluster.folder / FOLDER, target, ignore=unfinished)
