"""A continuous backup into a folder of a deployment."""

import shutil
import time
from pathlib import Path

from deployment import ADMIN, TIMEOUT, Deployment, require, until

FOLDER = "followed"
EXIT_TERMINATED = 143
# A cluster that may switch does so within two rounds of 2 s.
SWITCH_SECONDS = 5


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


def replace_old_follower(cluster: Deployment, old: Follower, new: Path) -> Follower:
    """All nodes run the new program. The cluster must not switch before its backup does too."""

    def is_named() -> bool:
        findings = cluster.json("status", new)["findings"]
        return any(finding["symptom"] == "backup_outdated" for finding in findings)

    until("`status` names the old backup", is_named)
    time.sleep(SWITCH_SECONDS)
    versions = [node["versions"] for node in cluster.json("status", new)["nodes"]]
    is_held = all(one["cluster_framework"] < one["framework"] for one in versions)
    require(is_held, f"the cluster has switched under an old backup: {versions}")
    old.stop()
    return Follower(cluster, new)


def require_old_backups_fail(cluster: Deployment) -> None:
    """After the switch, both kinds of backup of the old program name the remedy."""
    copy_folder(cluster, cluster.folder / "refused-follow")
    for line in ("backup refused", "backup --follow refused-follow"):
        refusal = cluster.attempt(f"{line} {ADMIN}")
        names_remedy = refusal.returncode and "with the new program" in refusal.stderr
        require(names_remedy, f"the old `{line}` gets {refusal.returncode}: {refusal.stderr}")
    print(f"  an old backup prints: {refusal.stderr.strip().splitlines()[-1]}")


def add_base(cluster: Deployment, program: Path | None = None) -> None:
    """Continues the folder until it has a further base. The log must lead to that base."""
    follower = Follower(cluster, program, options="--base-every 0s")
    follower.await_output("base after")
    follower.stop()


def copy_folder(cluster: Deployment, target: Path) -> Path:
    unfinished = shutil.ignore_patterns(".unfinished-*")
    return shutil.copytree(cluster.folder / FOLDER, target, ignore=unfinished)
