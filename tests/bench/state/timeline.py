"""Records what the threads of the nodes and the machine do, to explain the slow calls of clients.

A thread `runs` or waits for a processor, waits for its `disk`, or is `blocked` by another thread.
The thread of the state machine is blocked above all while the tables of its store fall behind.
"""

import csv
import os
import threading
import time
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path

from nodes import Cluster, info

SAMPLE_SECONDS = 0.1
# A second is slow if a call that was open in it took this long.
SLOW_MS = 500
# A figure is printed if it reaches this value in one of the columns.
NOTABLE = 3
# The oldest thread with each of these names, and its name here. Linux keeps 15 characters.
THREADS = {"node": "roles", "actix-rt|system": "state machine", "log": "log", "tables": "tables",
           "compactions": "compactions", "snapshots": "snapshots"}
# The other threads also wait for a lock while they are idle.
EVENT_LOOPS = ("roles", "state machine")
# The columns of /proc/stat.
PROCESSOR = {"user": 1, "nice": 2, "system": 3, "idle": 4, "idle for a disk": 5, "stolen": 8}


def activities(process: int) -> list[str]:
    found = []
    unseen = dict(THREADS)
    threads = []
    for task in Path(f"/proc/{process}/task").iterdir():
        with suppress(OSError):
            name, rest = (task / "stat").read_text().split("(", 1)[1].rsplit(")", 1)
            threads.append((name.rstrip("-0123456789"), rest.split()[0], task))
    # The kernel lists them in the order of their starts.
    for name, state, task in threads:
        thread = unseen.pop(name, None)
        if thread and state in "RD":
            found.append(f"{thread}: {'runs' if state == 'R' else 'disk'}")
        elif thread in EVENT_LOOPS and "futex" in (task / "wchan").read_text():
            found.append(f"{thread}: blocked")
    return found


def disk_totals(name: str, folder: Path) -> dict[str, float]:
    """Empty for a file system without a device."""
    device = folder.stat().st_dev
    path = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if not path.exists():
        return {}
    fields = list(map(int, path.read_text().split()))
    return {f"{name}: read MB": fields[2] * 512 / 1e6, f"{name}: written MB": fields[6] * 512 / 1e6,
            f"{name}: discarded MB": fields[13] * 512 / 1e6, f"{name}: busy %": fields[9] / 10}


class Timeline:
    """Samples while it is entered. Its seconds are Unix times."""

    def __init__(self, cluster: Cluster, step: str) -> None:
        self.cluster = cluster
        self.step = step
        self.steps: dict[int, str] = {}
        self.figures: dict[int, dict[str, float]] = {}
        self.has_ended = threading.Event()
        self.sampler = threading.Thread(target=self.sample)

    def __enter__(self) -> "Timeline":
        self.sampler.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.has_ended.set()
        self.sampler.join()

    def report(self, longest_ms: dict[int, float]) -> None:
        """Prints the slow seconds of each step, and how they differ from the others."""
        slow = {second for second in self.steps if longest_ms.get(second, 0) >= SLOW_MS}
        by_step = defaultdict(list)
        for second, step in self.steps.items():
            by_step[step].append(second)
        for step, seconds in by_step.items():
            longest = max(longest_ms.get(second, 0) for second in seconds)
            info(f"{step}: {len(slow.intersection(seconds))} of {len(seconds)} s had a call of "
                 f"{SLOW_MS} ms or more; the longest took {longest:.0f} ms")
        info(f"{'the mean of a second':44}{'slow':>8}{'other':>8}")
        for name in self.names():
            means = [sum(self.figures[second].get(name, 0) for second in part) / max(len(part), 1)
                     for part in (slow, self.steps.keys() - slow)]
            if max(means) >= NOTABLE:
                info(f"{name:44}{means[0]:8.0f}{means[1]:8.0f}")

    def write(self, path: Path, longest_ms: dict[int, float]) -> None:
        names = self.names()
        with open(path, "w", newline="") as file:
            table = csv.writer(file)
            table.writerow(["UTC", "step", "longest call ms", *names])
            for second, step in self.steps.items():
                figures = [round(self.figures[second].get(name, 0)) for name in names]
                clock = time.strftime("%T", time.gmtime(second))
                table.writerow([clock, step, longest_ms.get(second, 0), *figures])

    def names(self) -> list[str]:
        return sorted(set().union(*self.figures.values()))

    def totals(self) -> dict[str, float]:
        ticks = Path("/proc/stat").read_text().split()
        totals = {f"cores: {name} %": int(ticks[column]) * 100 / os.sysconf("SC_CLK_TCK")
                  for name, column in PROCESSOR.items()}
        totals |= disk_totals("real disk", self.cluster.folder)
        for node, folder in self.cluster.node_folders.items():
            if folder.is_mount():
                totals |= disk_totals(f"node {node} disk", folder)
        return totals

    def sample(self) -> None:
        before = self.totals()
        while not self.has_ended.is_set():
            began = time.time()
            seen: Counter[str] = Counter()
            samples = 0
            while int(time.time()) == int(began):
                samples += 1
                for node, process in list(self.cluster.running.items()):
                    # A node may be killed meanwhile.
                    with suppress(OSError):
                        seen.update(f"node {node} {name} %" for name in activities(process.pid))
                time.sleep(SAMPLE_SECONDS)
            totals = self.totals()
            elapsed = time.time() - began
            figures = {name: (total - before[name]) / elapsed for name, total in totals.items()}
            figures |= {name: 100 * count / samples for name, count in seen.items()}
            self.figures[int(began)] = figures
            self.steps[int(began)] = self.step
            before = totals
