"""Runs the commands of a page in bash, and compares their output with that of the page."""

import contextlib
import os
import re
import signal
import subprocess

from nodes import info, require, until

# The time in seconds for one block, which may build all dependencies.
BLOCK_TIMEOUT = 900
ERROR_MESSAGE = r"(?m)^(error|bank|sqlbank): "
# Bash reports a killed job at a moment that varies.
JOB_NOTICE = r"(?m)^bash: line \d+: +\d+ Killed .*\n"


class Shell:
    """The reader's terminal. Its process group also contains the nodes."""

    def __init__(self, folder, scratch):
        self.output, self.failures, self.done = (scratch / it for it in ("out", "failed", "done"))
        self.bash = subprocess.Popen(
            ["bash"], stdin=subprocess.PIPE, text=True, cwd=folder, start_new_session=True
        )
        self.send(f"""trap 'echo $? >>"{self.failures}"' ERR; set -o pipefail""")

    def send(self, line):
        print(line, file=self.bash.stdin, flush=True)

    def printed(self):
        return re.sub(JOB_NOTICE, "", self.output.read_text()).strip()

    def run(self, commands, expected="..."):
        self.output.unlink(missing_ok=True)
        self.done.unlink(missing_ok=True)
        self.failures.write_text("")
        self.send(f'{{\n{commands}\n}} </dev/null &>"{self.output}"; touch "{self.done}"')
        try:
            until("the end of the commands", self.is_done, BLOCK_TIMEOUT)
            failures = len(self.failures.read_text().split())
            require(failures == len(re.findall(ERROR_MESSAGE, expected)), f"{failures} failed")
            if commands.endswith("&"):
                until("the output of the job", lambda: matches(expected, self.printed()))
            require(matches(expected, self.printed()), f"the page shows\n{expected}")
        finally:
            info(f"$ {commands}\n{self.printed()}")

    def is_done(self):
        require(self.bash.poll() is None, "bash has ended")
        return self.done.exists()

    def close(self):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.bash.pid, signal.SIGKILL)
        self.bash.wait()


def matches(expected, printed):
    parts = re.split(r"(?m)^\.\.\.\n|\n\.\.\.\Z|\.\.\.", expected)
    return re.fullmatch(".*".join(map(re.escape, parts)), printed, re.DOTALL)
