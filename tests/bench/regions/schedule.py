"""Runs experiments, each in a process of its own, and several at once if they mostly wait."""

import multiprocessing
import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from enum import Enum, auto
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from pathlib import Path

from nodes import Failed
from trial import Experiment, Result, Setup, Trial

# Seconds between two starts. A new cluster keeps processor and disk busy for a moment.
START_INTERVAL = 0.5


class Demand(Enum):
    """What a job needs from the machine. Jobs start in this order."""

    # Waits for minutes, beside all other jobs.
    BACKGROUND = auto()
    # Needs little processor time, and runs beside other such jobs.
    QUIET = auto()
    # Needs the processors for itself.
    BUSY = auto()


@dataclass(frozen=True)
class Job:
    name: str
    experiment: Experiment
    demand: Demand
    uses_etcd: bool = False

    def may_join(self, running: list["Job"], jobs_max: int) -> bool:
        others = sum(job.demand != Demand.BACKGROUND for job in running)
        return others < (1 if self.demand == Demand.BUSY else jobs_max)


def run_jobs(setup: Setup, jobs: list[Job]) -> dict[str, Result]:
    """Returns the results by name. Prints each to stderr as soon as it is known."""
    context = multiprocessing.get_context("fork")
    waiting = sorted(jobs, key=lambda job: job.demand.value)
    running: dict[Job, tuple[BaseProcess, Connection]] = {}
    results = {}
    began = time.monotonic()
    try:
        while waiting or running:
            if waiting and waiting[0].may_join(list(running), setup.jobs_max):
                job = waiting.pop(0)
                receiver, sender = context.Pipe(duplex=False)
                child = context.Process(target=run_job, args=(setup, job, sender))
                child.start()
                sender.close()
                running[job] = child, receiver
            ready = wait([receiver for _, receiver in running.values()], START_INTERVAL)
            for job in [job for job, (_, receiver) in running.items() if receiver in ready]:
                results[job.name] = result = collect(*running.pop(job))
                seconds = time.monotonic() - began
                print(f"{seconds:4.0f} s  {job.name}: {result.text}", file=sys.stderr)
    finally:
        for process, _ in running.values():
            process.terminate()
        for process, _ in running.values():
            process.join()
    return results


def collect(process: BaseProcess, receiver: Connection) -> Result:
    try:
        result: Result = receiver.recv()
    except EOFError:
        result = Result("failed: the experiment crashed", False)
    process.join()
    return result


def run_job(setup: Setup, job: Job, results: Connection) -> None:
    # Ctrl-C reaches a job only through its parent. A second signal would interrupt the cleanup.
    os.setsid()
    try:
        with tempfile.TemporaryDirectory(prefix="paxos-test-") as folder, ExitStack() as cleanup:
            if setup.logs:
                cleanup.callback(keep_logs, Path(folder), setup.logs / job.name)
            result = job.experiment(Trial(setup, Path(folder), cleanup, job.uses_etcd))
    except (Failed, OSError, subprocess.SubprocessError) as error:
        result = Result(f"failed: {' '.join(str(error).split())[:1000]}", False)
    results.send(result)


def keep_logs(folder: Path, target: Path) -> None:
    target.mkdir(parents=True, exist_ok=True)
    for log in folder.glob("*.log"):
        shutil.copy(log, target)
