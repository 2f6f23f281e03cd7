"""What a client concludes from each kind of failure. The nodes are scripted servers."""

import socket
from contextlib import ExitStack

from drivers import CallFailed, expect
from nodes import free_addresses, require
from stand_ins import StandIn

ANSWERS = {
    "ok": (200, {"reply": 7, "answer": 7, "result": 7, "slot": 1}),
    "busy": (429, {"v": 1, "error": "busy", "code": "outcome_unknown"}),
    "no quorum": (503, {"v": 1, "error": "no quorum"}),
    "unknown": (504, {"v": 1, "error": "unknown"}),
    "cannot read": (400, {"v": 1, "error": "unknown variant"}),
    "rejects": (409, {"v": 1, "error": "rejected"}),
    "no token": (401, {"v": 1, "error": "who are you", "code": "outcome_unknown"}),
    "partly": (422, {"v": 1, "error": "a step has failed", "code": "partly_applied"}),
    "suspects": (500, {"v": 1, "error": "two deaths", "code": "suspected"}),
    "proxy denies": (403, "forbidden"),
    "proxy loses": (502, "bad gateway"),
    "proxy without node": (502, "bad gateway"),
    "proxy gives up": (504, "gateway timeout"),
    "other server": (200, {"status": "ok"}),
    "key reused": (422, {"v": 1, "error": "other bytes", "code": "key_reused"}),
    "old key reused": (400, {"v": 1, "error": "this idempotency key was used for another command"}),
    "gateway denies": (403, {"error": "Forbidden"}),
    "gateway loses": (502, {"status": 502, "error": "Bad Gateway"}),
    "gateway": (503, {"error": {"code": 503, "message": "the upstream has failed"}}),
    "proxy": (503, "no server is available"),
    "refuses": (404, {"v": 1, "error": "no seat", "code": "refused", "detail": "NoSeat"}),
    "no method": (404, {"v": 1, "error": "no such method", "code": "unknown_method"}),
    "no argument": (400, {"v": 1, "error": "no such argument", "code": "unknown_argument"}),
    "no path": (404, {"v": 1, "error": "there is no POST /v1/command/book"}),
    "too new": (429, {"v": 1, "error": "it needs version 2", "code": "too_new"}),
}
# The method, the nodes, the result, and the nodes that must never get the request. A node that
# `dies` closes the connection, one that `hangs` still answers probes, and a `paused` one does not.
CASES = [
    ("command", ["down", "busy", "no quorum"], "Unavailable", []),
    ("command", ["down", "unknown", "dies", "paused", "ok"], 7, []),
    ("command", ["dies", "down"], "OutcomeUnknown", []),
    ("command", ["hangs", "no quorum"], "OutcomeUnknown", []),
    ("command", ["proxy"], "OutcomeUnknown", []),
    ("command", ["partly", "ok"], "OutcomeUnknown", [1]),
    ("command", ["no token", "ok"], "Rejected", [1]),
    ("command", ["unknown", "no token"], "OutcomeUnknown", []),
    ("command", ["unknown", "rejects"], "Rejected", []),
    ("command", ["cannot read", "ok"], "Rejected", [1]),
    ("command", ["paused", "cannot read"], "OutcomeUnknown", []),
    ("command", ["dies", "proxy denies"], "OutcomeUnknown", []),
    ("command", ["other server"], "OutcomeUnknown", []),
    ("command", ["key reused", "ok"], "OutcomeUnknown", [1]),
    ("command", ["old key reused", "ok"], "OutcomeUnknown", [1]),
    ("command", ["gateway loses", "ok"], 7, []),
    ("command", ["gateway"], "OutcomeUnknown", []),
    ("command", ["dies", "gateway denies"], "OutcomeUnknown", []),
    ("query", ["proxy gives up", "dies", "ok"], "Unavailable", [2]),
    ("query", ["proxy loses", "proxy loses", "ok"], "Suspected", [2]),
    ("query", ["proxy without node", "proxy without node", "ok"], 7, [1]),
    ("query", ["dies", "dies", "ok"], "Suspected", [2]),
    ("query", ["suspects", "ok"], "Suspected", [1]),
    ("query", ["down", "down", "dies", "no quorum", "ok"], 7, []),
    ("query", ["hangs", "hangs", "ok"], "Unavailable", [2]),
    ("query", ["paused", "paused", "ok"], 7, [1]),
    ("command", ["no path", "ok"], "Rejected", [1]),
    ("send", ["no method", "no path", "no argument", "down", "ok"], 7, []),
    ("send", ["unknown", "refuses", "ok"], "Rejected", [2]),
    ("send", ["no method", "refuses", "ok"], "Rejected", [2]),
    ("send", ["no method", "too new", "ok"], "Unavailable", [2]),
    ("send", ["unknown", "too new", "ok"], "OutcomeUnknown", [2]),
    ("send", ["no method", "no quorum"], "Unavailable", []),
    ("send", ["dies", "no method", "no path"], "OutcomeUnknown", []),
    ("send", ["paused", "no argument"], "OutcomeUnknown", []),
    ("fetch", ["no method", "no path", "no argument", "down", "ok"], 7, []),
    ("fetch", ["refuses", "ok"], "Rejected", [1]),
    ("fetch", ["dies", "no method", "dies", "ok"], "Suspected", [3]),
]
NAMED_CALLS = [("send", {}), ("send", {"key": "mine"}), ("fetch", {})]


def behave(exchange, behaviour):
    exchange.close_connection = True
    if behaviour == "paused" or (behaviour == "hangs" and exchange.command == "POST"):
        exchange.hang()
    elif exchange.path == "/livez" and behaviour != "proxy without node":
        exchange.answer(200, {"status": "ok"}, [("Connection", "close")])
    elif exchange.command == "GET" and exchange.path != "/livez":
        exchange.answer(404, {"v": 1, "error": "there is no stream"}, [("Connection", "close")])
    elif behaviour != "dies":
        # On a slow machine, the timeout could cut a repeat off, whose outcome is then unknown.
        pause = [("Retry-After", "3600")] if behaviour in ("busy", "no quorum", "too new") else []
        exchange.answer(*ANSWERS[behaviour], [("Connection", "close"), *pause])


def start(stack, behaviour):
    """Returns the URL of a node, and a function that lists the key of each request."""
    if behaviour == "down":
        return f"http://{free_addresses(1)[0]}", list
    if behaviour == "no handshake":
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        return f"https://127.0.0.1:{listener.getsockname()[1]}", list
    node = stack.enter_context(StandIn(lambda exchange: behave(exchange, behaviour)))
    return node.url, node.keys


def check_case(driver, case):
    method, behaviours, expected, spared = case
    with ExitStack() as stack:
        urls, lists = zip(*(start(stack, behaviour) for behaviour in behaviours), strict=True)
        # Only these results wait for the timeout.
        timeout = 5 if expected in ("Unavailable", "OutcomeUnknown") else 60
        client = driver.connect(urls, timeout=timeout)
        try:
            found, key = client.call(method, "book"), None
            found = found["answer"] if method == "fetch" else found
        except CallFailed as failed:
            found, key = failed.name, failed.key
        keys = [listed() for listed in lists]
        name = f"{driver.name}, {method} at {behaviours}"
        require(found == expected, f"{name}: {found} instead of {expected}")
        require(not any(keys[node] for node in spared), f"{name}: the nodes have got {keys}")
        used = {one for of_node in keys for one in of_node}
        is_query = method in ("query", "fetch")
        require(len(used) == 1 and (None in used) == is_query, f"{name}: {keys}")
        require(key is None or used == {key}, f"{name}: the error has the key {key}")


def check_errors_of_methods(driver):
    """The text is that of a reused key in release 0.5.0, and must not count as such."""
    text, detail = ANSWERS["old key reused"][1]["error"], {"Differs": {"present": 2**64 - 1}}
    body = {"v": 1, "error": text, "code": "refused", "detail": detail}
    for status in (400, 403, 404, 409, 410):
        with StandIn(lambda got, status=status: got.answer(status, body)) as node, \
                StandIn() as spare:
            client = driver.connect([node.url, spare.url], timeout=60)
            for method, options in NAMED_CALLS:
                failed = client.error(method, "book", **options)
                expect((failed.name, failed.text, failed.status, failed.code, failed.detail),
                       ("Rejected", text, status, "refused", detail))
            expect((len(node.requests), spare.requests), (len(NAMED_CALLS), []))


def failure_at(driver, behaviours, method, **options):
    """Returns the error of a call that must not wait for its timeout, and each node's requests."""
    with ExitStack() as stack:
        urls, lists = zip(*(start(stack, behaviour) for behaviour in behaviours), strict=True)
        failed = driver.connect(urls, timeout=3600).error(method, "book", **options)
        return failed, [len(listed()) for listed in lists]


def check_unknown_methods(driver):
    for method in ("send", "fetch"):
        for behaviours, status, code in (
                (["no path"], 404, "unknown_method"),
                (["no method", "no path", "no method"], 404, "unknown_method"),
                (["no path", "no argument", "no method"], 400, "unknown_argument")):
            failed, counts = failure_at(driver, behaviours, method)
            expect((failed.name, failed.status, failed.code, failed.detail, counts),
                   ("Rejected", status, code, None, [1] * len(behaviours)))
        # The unreachable node may know the method.
        for behaviours in (["down", "no method"], ["no method", "no handshake", "down"],
                           ["no handshake", "no handshake", "no method"]):
            failed, counts = failure_at(driver, behaviours, method)
            expect((failed.name, failed.code, sum(counts)), ("Unavailable", None, 1))
            require("no such method" in failed.text, f"{driver.name}: {failed}")
    # An earlier call may have reached a node with a newer program.
    for behaviour in ("no method", "no argument"):
        failed, _ = failure_at(driver, [behaviour], "send", key="mine")
        expect((failed.name, failed.key), ("OutcomeUnknown", "mine"))


def check_unknown_method_after_a_failure(driver):
    """The call returns to a node that may know the method, and not to the old one."""
    for first, then, expected in (("unknown", "ok", 7), ("gateway loses", "ok", 7),
                                  ("unknown", "no method", "OutcomeUnknown")):
        answers = iter([first, first, then])
        with StandIn(lambda got, answers=answers: behave(got, next(answers))) as new, \
                StandIn(lambda got: behave(got, "no method")) as old:
            try:
                found = driver.connect([new.url, old.url], timeout=3600).call("send", "book")
            except CallFailed as failed:
                found = failed.name
            expect((found, len(old.requests)), (expected, 1))


def check_too_new(driver):
    for method, options in NAMED_CALLS:
        failed, counts = failure_at(driver, ["too new", "paused"], method, **options)
        expect((failed.name, failed.code, failed.text, counts),
               ("Unavailable", "too_new", "it needs version 2", [1, 0]))


def check_death_with_a_get(driver):
    """An HTTP library may repeat a GET by itself, and so hide the death of its node."""
    def dies(exchange):
        if exchange.path == "/livez" or exchange.command == "POST":
            return exchange.answer()
        exchange.die()

    with StandIn(dies) as first, StandIn(dies) as second:
        client = driver.connect([first.url, second.url])
        client.call("command", None)
        failed = client.of("counter", "a").error("get")
        counts = [len(node.got("GET", "/v1")) for node in (first, second)]
        require((failed.name, counts) == ("Suspected", [1, 1]), f"{driver.name}: {failed} {counts}")


def check_no_late_repeat(driver):
    """A repeat just before the timeout would make the outcome unknown."""
    def script(exchange):
        if len(node.requests) > 1:
            return exchange.hang()
        exchange.answer(503, {"v": 1, "error": "no quorum"}, [("Retry-After", "5")])

    with StandIn(script) as node:
        failed = driver.connect(node.url, timeout=5.9).error("command", None)
        require(failed.name == "Unavailable", f"{driver.name}: {failed}")


def check_own_key(driver):
    """An earlier call may have used it."""
    client = driver.connect(f"http://{free_addresses(1)[0]}", timeout=0.2)
    failed = client.error("command", None, key="mine")
    require((failed.name, failed.key) == ("OutcomeUnknown", "mine"), f"{driver.name}: {failed}")
    failed = client.error("command", None, key="日")
    require(failed.name in ("ValueError", "TypeError"), f"{driver.name}: {failed}")


def check_unanswered_lock(driver, log):
    """A second key would open a second session, which would wait behind the first one."""
    with ExitStack() as stack:
        url, listed = start(stack, "unknown")
        held = driver.connect(url, timeout=0.5).hold("door", log, 0, wait=2, ttl=1)
        require(held.exception(60).name == "Unavailable", f"{driver.name}: {held}")
        keys = listed()
        require(len(keys) > 1 and len(set(keys)) == 1, f"{driver.name} has used the keys {keys}")


def check_secrets(driver):
    url = f"http://{free_addresses(1)[0]}"
    client = driver.connect(url, token="hunter2\n", timeout=0.2)
    with_user = url.replace("//", "//me:hunter2@")
    for error in (client.error("command", None), client.error("connect", with_user)):
        require("hunter2" not in str(error), f"{driver.name}: {error}")


CHECKS = [check_errors_of_methods, check_unknown_methods, check_unknown_method_after_a_failure,
          check_too_new, check_death_with_a_get, check_no_late_repeat, check_own_key, check_secrets]
