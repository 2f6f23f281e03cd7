"""Where a client meets its program: loads, pools, clocks, cancellations and `close`.

Each check gets a `Workplace` and a driver of its own.
"""

import json
import os
import threading
import urllib.request

from drivers import PATIENCE, expect
from nodes import require, until
from stand_ins import Exchange, Gate, Relay, StandIn
from under_faults import check_turns

WAITERS = 200


def ask(cluster, method, path, body=None):
    request = urllib.request.Request(f"http://{cluster.http[1]}{path}", method=method,
                                     headers={"Content-Type": "application/json"},
                                     data=body and json.dumps(body).encode())
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
        return json.load(answer)


def hold_for_long(place, client, log=None):
    """Returns the future of the block, once that runs. A renewal is due every 12 minutes."""
    log = log or place.new_file()
    held = client.hold(log.name, log, 3600, ttl=3600)
    until("the lock is held", log.exists)
    return held


class TakenLock:
    """A new lock of the real node, which the check itself holds."""

    def __init__(self, place):
        self.cluster, self.log = place.lock, place.new_file()
        self.path = f"/v1/locks/{self.log.name}"
        self.session = ask(self.cluster, "POST", self.path, {"ttl": 3600})["session"]

    def count(self, field):
        return ask(self.cluster, "GET", self.path)[field]

    def add_waiters(self, client, count):
        """Returns the futures of their blocks, once they wait."""
        wanted = self.count("waiting") + count
        blocks = [client.hold(self.log.name, self.log, 0, ttl=3600) for _ in range(count)]
        until("they wait", lambda: self.count("waiting") == wanted)
        return blocks

    def release(self):
        ask(self.cluster, "DELETE", f"/v1/sessions/{self.session}")


def check_end_of_a_block(place, driver):
    """Work that outlives the block must stop before the release is sent."""
    with Gate("/v1/sessions") as node:
        client = driver.connect(node.url)
        held = client.hold("door", place.new_file(), 0, ttl=600)
        until("the release arrives", lambda: node.got("DELETE"))
        expect(client.call("is_last_lock_lost"), True)
        node.open()
        expect(held.result(PATIENCE), 1)


def check_busy_pools(place, driver):
    """A new connection needs no thread of the program, also at a failover to another name."""
    with StandIn(Exchange.die) as first, StandIn() as second:
        client = driver.connect([first.url, second.url.replace("127.0.0.1", "localhost")])
        pipe = place.new_file()
        os.mkfifo(pipe)
        client.call("fill_pools", str(pipe))
        expect(client.call("command", None), 7)


def check_burst(place, driver):
    """Most commands of a burst wait in the client, and renewals pass them."""
    with Gate("/v1/command") as node:
        client = driver.connect(node.url, timeout=PATIENCE)
        hold_for_long(place, client)
        commands = [client.begin("command", [number], {})[0] for number in range(1000)]
        until("the first commands arrive", lambda: len(set(node.keys("/v1/command"))) >= 256)
        expect(client.error("command", None, timeout=0.1).name, "Unavailable")
        client.call("move_date", 1000)
        until("a renewal arrives", lambda: len(node.got("POST", "/v1/locks")) > 1)
        expect(len(set(node.keys("/v1/command"))), 256)
        node.open()
        expect({command.result(PATIENCE) for command in commands}, {7})


def check_overload(_, driver):
    """A call whose turn comes too late is not sent: its timeout would only cut it off."""
    with Gate("/v1/command") as node:
        client = driver.connect(node.url, timeout=PATIENCE)
        first = [client.begin("command", [number], {})[0] for number in range(256)]
        until("the first commands arrive", lambda: len(set(node.keys("/v1/command"))) == 256)
        late = client.begin("command", ["late"], {"timeout": 8})[0]
        expect(client.error("command", None, timeout=4.5).name, "Unavailable")
        node.open()
        expect({command.result(PATIENCE) for command in first}, {7})
        expect(getattr(late.exception(PATIENCE), "name", "an answer"), "Unavailable")
        expect(len(set(node.keys("/v1/command"))), 256)


def check_requests_of_waiters(place, driver):
    """Within this ttl, only an event can tell a waiter that its turn has come."""
    relay = Relay(place.lock.http[1])
    client = driver.connect(relay.url, timeout=PATIENCE)
    lock, turns = TakenLock(place), []
    # All at once would make the node slow, so that calls would get further attempts.
    while len(turns) < WAITERS:
        turns += lock.add_waiters(client, 5)
    lock.release()
    for turn in turns:
        turn.result(PATIENCE)
    expect(len(check_turns(lock.log)), WAITERS)
    require(len(relay.requests) <= 5 * WAITERS, f"{len(relay.requests)} requests")
    return f"{len(relay.requests) / WAITERS:.1f} requests per turn"


def check_close_with_locks(place, driver):
    """`close` returns after the waiter has left. The holder leaves once its block has ended."""
    url, lock = f"http://{place.lock.http[1]}", TakenLock(place)
    client = driver.connect(url)
    [waiting] = lock.add_waiters(client, 1)
    client.call("close")
    expect(lock.count("waiting"), 0)
    require("closed" in str(waiting.exception(PATIENCE)), f"the wait ends with {waiting}")

    lock.release()
    client = driver.connect(url)
    held = hold_for_long(place, client, lock.log)
    client.call("close")
    expect(held.exception(PATIENCE).name, "LockLost")
    expect(lock.count("holding"), 0)


def check_close_with_calls(_, driver):
    def script(exchange):
        if exchange.command == "GET":
            exchange.stream(b'id: 1\ndata: {"topic":"a","slot":1,"event":1}\n\n')
        exchange.hang()

    with StandIn(script) as node:
        client = driver.connect(node.url, timeout=3600)
        command, query = (client.begin(method, [None], {})[0] for method in ("command", "query"))
        watch, events = client.begin("watch", [], {})
        until("all arrive", lambda: events and node.keys("/v1/command") and node.keys("/v1/query"))
        client.call("close")
        failed = command.exception(PATIENCE)
        expect((failed.name, failed.key), ("OutcomeUnknown", node.keys("/v1/command")[0]))
        for error in (query.exception(PATIENCE), watch.exception(PATIENCE),
                      client.error("command", None)):
            require("the client is closed" in str(error), f"a call ends with {error}")


def check_one_address(place, driver):
    """The machine behind all open connections fails silently, and new ones reach another."""
    silent, together = set(), threading.Barrier(4)

    def script(exchange):
        if exchange.client_address in silent:
            return exchange.hang()
        if exchange.body == b'"opens"':
            silent.add(exchange.client_address)
            together.wait()
        exchange.answer()

    with StandIn(script) as node:
        for method in ("command", "query", "lock"):
            client = driver.connect(node.url, timeout=30)
            for opening in [client.begin("command", ["opens"], {})[0] for _ in range(4)]:
                opening.result(PATIENCE)
            if method == "lock":
                expect(client.hold("door", place.new_file(), 0, wait=30).result(PATIENCE), 1)
            else:
                expect(client.call(method, None), 7)


def check_suspension(place, driver):
    """The date moves, and the timers do not."""
    with StandIn() as node:
        client = driver.connect(node.url)
        held = hold_for_long(place, client)
        client.call("move_date", 7200)
        expect(held.exception(PATIENCE).name, "LockLost")


CHECKS = [check_end_of_a_block, check_busy_pools, check_burst, check_overload,
          check_requests_of_waiters, check_close_with_locks, check_close_with_calls,
          check_one_address, check_suspension]
