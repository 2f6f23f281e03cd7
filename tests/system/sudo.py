"""`lock run` by an ordinary user, with a command that becomes root, as sudo does."""

import os
import subprocess
from pathlib import Path

from nodes import require_command

# A user without rights.
NOBODY = 65534
# Becomes root, and then runs its arguments.
BECOME_ROOT = """
#include <unistd.h>
int main(int count, char **words) { return setuid(0) || execvp(words[1], words + 1); }
"""


class Sudo:
    """A program that becomes root. This process must be root."""

    def __init__(self, cluster):
        require_command("cc", "gcc")
        self.cluster, self.program = cluster, cluster.folder / "become-root"
        subprocess.run(["cc", "-x", "c", "-", "-o", str(self.program)], input=BECOME_ROOT,
                       text=True, check=True)
        self.program.chmod(0o4755)
        cluster.folder.chmod(0o755)
        identity = cluster.folder / "client"
        for path in (identity, *identity.iterdir()):
            os.chown(path, NOBODY, NOBODY)

    def lock_run(self, options, command, group=None):
        """The command line of `lock run` by an ordinary user, in a control group."""
        line = [*self.cluster.command("run", *options), "--", str(self.program), *command]
        join = f"echo 0 > {group}/cgroup.procs && " if group else ""
        user = f"setpriv --reuid {NOBODY} --regid {NOBODY} --clear-groups"
        return ["sh", "-c", f'{join}exec {user} "$@"', "sh", *line]


def control_group():
    """Creates a control group that an ordinary user owns, as a service of `systemd --user` does.
    Returns `None` if this machine does not allow it."""
    for mount in ("/sys/fs/cgroup", "/sys/fs/cgroup/unified"):
        if os.geteuid() == 0 and Path(mount, "cgroup.procs").exists():
            group = Path(mount, f"lock-test-{os.getpid()}")
            try:
                group.mkdir()
            except OSError:
                return None
            for path in (group, group / "cgroup.procs"):
                os.chown(path, NOBODY, NOBODY)
            return group
    return None
