"""What the checks on loopback share: the installed clients, and one node of two services."""

import itertools
import subprocess
from contextlib import ExitStack, closing

from drivers import Driver, command_lines
from nodes import Cluster, Failed


class Workplace(ExitStack):
    def __init__(self, folder, python, project):
        super().__init__()
        self.folder, self.python, self.project = folder, python, project
        self.lines, self.numbers = command_lines(python, project), itertools.count()

    def boot(self, programs):
        self.counter, self.lock = (
            self.enter_context(closing(Cluster(programs / app, self.folder / app, 1, http=True)))
            for app in ("counter", "lock"))
        for cluster in (self.counter, self.lock):
            cluster.start(1)

    def new_file(self):
        return self.folder / f"file-{next(self.numbers)}"

    def run(self, check, name):
        """Runs a check with a new process of this client, and returns its result."""
        with subprocess.Popen(self.lines[name], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              text=True) as process:
            try:
                return check(self, Driver(name, process))
            except (Failed, TimeoutError) as error:
                raise Failed(f"{name}, {check.__name__}: {error!r}") from None
            finally:
                process.kill()
