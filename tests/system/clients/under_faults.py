"""All clients work at once, while one host after the other is killed, paused and cut off."""

import json
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from drivers import PATIENCE, CallFailed
from nodes import info, require, until

# The fault, its host and its seconds. The clients begin with host 0, and follow the answers. One
# pause outlasts the patience of a stream.
FAULTS = [("pause", 0, 6.5), ("kill", 1, 1.5), ("cut", 2, 4), ("kill", 0, 1.5), ("cut", 1, 2),
          ("pause", 2, 2)]
HOLDERS_PER_DRIVER = 3
TTL = 4
PAUSE = 0.05
JOB = ('echo enter $PAXOS_LOCK_TOKEN >>$0; trap "echo leave $PAXOS_LOCK_TOKEN >>$0" EXIT; '
       'trap exit TERM; sleep 0.05')


class History:
    """The calls of the counter, for `check-history`."""

    def __init__(self):
        self.lines, self.order = [], threading.Lock()

    def add(self, process, phase, function, value):
        with self.order:
            self.lines.append(json.dumps({"process": process, "type": phase, "f": function,
                                          "value": value, "time": len(self.lines)}))

    def call(self, process, counter, function, **options):
        amount = [1] if function == "incr" else []
        self.add(process, "invoke", function, 1 if amount else None)
        try:
            self.add(process, "ok", function, counter.call(function, *amount, **options))
        except CallFailed as failed:
            require(failed.name in ("OutcomeUnknown", "Unavailable", "Suspected"), str(failed))
            self.add(process, "info" if failed.name == "OutcomeUnknown" else "fail", function, None)


def check_turns(log):
    """Returns the tokens of the holders, which must have followed each other."""
    words = [line.split() for line in log.read_text().splitlines()]
    tokens = [int(token) for _, token in words[::2]]
    turns = [[word, str(token)] for token in tokens for word in ("enter", "leave")]
    require(words == turns, f"two holders overlap in {log.name}: {words[-20:]}")
    require(tokens == sorted(set(tokens)), f"the tokens do not rise: {tokens}")
    return tokens


class Load:
    def __init__(self, clusters):
        self.clusters, self.log = clusters, clusters.folder / "turns"
        self.history, self.is_over = History(), threading.Event()

    def count(self, process, counter):
        while not self.is_over.wait(PAUSE):
            self.history.call(process, counter, "incr")
            self.history.call(process, counter, "get", level=("linearizable", "lease")[process % 2])

    def talk(self, room):
        said = {}
        while not self.is_over.wait(4 * PAUSE):
            # Some readers of lines take U+2028 for the end of one.
            text = f"{room.driver.name}\u2028é {len(said)}"
            said[room.call("say", text)] = text
        return said

    def compete(self, client):
        turns = 0
        while not self.is_over.is_set():
            try:
                client.hold("door", self.log, PAUSE, ttl=TTL).result(PATIENCE)
                turns += 1
            except CallFailed as failed:
                require(failed.name == "LockLost", str(failed))
        return turns

    def compete_with_lock_run(self):
        turns = 0
        while not self.is_over.is_set():
            line = [*self.clusters.command("lock"), "run", "door", "--", "sh", "-c", JOB, self.log]
            turns += self.clusters.bridge.run(*line).returncode == 0
        return turns

    def inject_faults(self):
        try:
            for fault, host, seconds in FAULTS:
                time.sleep(0.5)
                getattr(self.clusters, fault)(host, seconds)
                self.clusters.await_health()
        finally:
            self.is_over.set()


def check_under_faults(clusters, connect, drivers, check_history):
    load = Load(clusters)
    # With the short timeout, calls fail in both ways.
    counters = [connect(driver, "counter", timeout=timeout).of("counter", "load")
                for driver in drivers for timeout in (0.5, 60)]
    start = counters[1].call("read")["slot"]
    watches = [connect(driver, "counter").stream("watch", topic="load", after=start)
               for driver in drivers]
    rooms = [connect(driver, "chat", timeout=60).of("chat", "load") for driver in drivers]
    first = rooms[0].call("say", "before")
    followers = [room.stream("follow", after=first) for room in rooms]
    with ThreadPoolExecutor(32) as pool:
        counting = [pool.submit(load.count, *pair) for pair in enumerate(counters)]
        talking = [pool.submit(load.talk, room) for room in rooms]
        competing = [pool.submit(load.compete, connect(driver, "lock"))
                     for driver in drivers for _ in range(HOLDERS_PER_DRIVER)]
        competing.append(pool.submit(load.compete_with_lock_run))
        load.inject_faults()
    for counted in counting:
        counted.result()

    last = counters[1].call("get")
    for process in range(len(counters)):
        load.history.call(process, counters[process | 1], "get")
    file = clusters.folder / "history"
    file.write_text("\n".join([*load.history.lines, ""]))
    checked = subprocess.run([check_history, file], capture_output=True, text=True)
    require(checked.returncode == 0, checked.stderr)
    info(checked.stdout.strip())

    said = sorted(pair for talked in talking for pair in talked.result().items())
    for driver, events, messages in zip(drivers, watches, followers, strict=True):
        until(f"{driver.name} has all events", lambda events=events: len(events) >= last)
        values = [event.get("event") for event in events[:last]]
        require(values == list(range(1, last + 1)), f"{driver.name} has watched {events[:last]}")
        until(f"{driver.name} has all messages", lambda seen=messages: len(seen) >= len(said))
        seen = [(message.get("seq"), message.get("text")) for message in messages]
        require(seen == said, f"{driver.name} has followed {seen} instead of {said}")
    info(f"each client has seen {last} events and {len(said)} messages once")

    turns = [competed.result() for competed in competing]
    require(all(turns), f"a holder never had the lock: {turns}")
    info(f"{len(turns)} holders had the lock {len(check_turns(load.log))} times, without overlap")


def check_losses(clusters, connect, drivers):
    """A holder that is cut off stops before a rival within the cluster gets the lock."""
    logs = [clusters.folder / f"turns-{driver.name}" for driver in drivers]
    holding = [connect(driver, "lock").hold(log.name, log, PATIENCE, ttl=TTL)
               for driver, log in zip(drivers, logs, strict=True)]
    until("all hold their locks", lambda: all(log.exists() for log in logs))
    with clusters.without_clients(), ThreadPoolExecutor() as pool:
        line = [*clusters.command("lock"), "run"]
        list(pool.map(lambda log: clusters.hosts[0].require(
            *line, log.name, "--", "sh", "-c", JOB, log), logs))
    for held, log in zip(holding, logs, strict=True):
        error = held.exception(PATIENCE)
        require(error and error.name == "LockLost", f"{log.name}: {error}")
        require(len(check_turns(log)) == 2, f"{log.name} has no second holder")
