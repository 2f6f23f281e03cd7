"""What a client concludes from each kind of failure. The nodes are scripted servers."""

import json
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from drivers import CallFailed
from nodes import free_addresses, require

ANSWERS = {
    "ok": (200, {"reply": 7, "answer": 7, "slot": 1}),
    "busy": (429, {"error": "busy", "code": "outcome_unknown"}),
    "no quorum": (503, {"error": "no quorum"}),
    "unknown": (504, {"error": "unknown"}),
    "cannot read": (400, {"error": "unknown variant"}),
    "rejects": (409, {"error": "rejected"}),
    "no token": (401, {"error": "who are you", "code": "outcome_unknown"}),
    "partly": (422, {"error": "a step has failed", "code": "partly_applied"}),
    "suspects": (500, {"error": "two deaths", "code": "suspected"}),
    "proxy denies": (403, "forbidden"),
    "proxy loses": (502, "bad gateway"),
    "proxy": (503, "no server is available"),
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
    ("query", ["proxy loses", "proxy loses", "ok"], "Suspected", [2]),
    ("query", ["dies", "dies", "ok"], "Suspected", [2]),
    ("query", ["suspects", "ok"], "Suspected", [1]),
    ("query", ["down", "down", "dies", "no quorum", "ok"], 7, []),
    ("query", ["hangs", "hangs", "ok"], "Unavailable", [2]),
    ("query", ["paused", "paused", "ok"], 7, [1]),
]


class ScriptedNode(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.server.behaviour == "paused":
            self.server.ended.wait()
        elif self.path != "/livez":
            self.answer(404, {"error": "there is no stream"})
        else:
            self.answer(200, {"status": "ok"})

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.keys.append(self.headers["Idempotency-Key"])
        if self.server.behaviour in ("hangs", "paused"):
            self.server.ended.wait()
        elif self.server.behaviour != "dies":
            self.answer(*ANSWERS[self.server.behaviour])

    def answer(self, status, body):
        text = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass


def start(stack, behaviour):
    """Returns the URL of a node, and the list that gets the key of each request."""
    if behaviour == "down":
        return f"http://{free_addresses(1)[0]}", []
    server = ThreadingHTTPServer(("127.0.0.1", 0), ScriptedNode)
    server.behaviour, server.keys, server.ended = behaviour, [], threading.Event()
    stack.enter_context(server)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)
    stack.callback(server.ended.set)
    return f"http://127.0.0.1:{server.server_port}", server.keys


def check_case(driver, case):
    method, behaviours, expected, spared = case
    with ExitStack() as stack:
        urls, keys = zip(*(start(stack, behaviour) for behaviour in behaviours), strict=True)
        # Only these results wait for the timeout.
        timeout = 5 if expected in ("Unavailable", "OutcomeUnknown") else 60
        client = driver.connect(urls, timeout=timeout)
        try:
            found, key = client.call(method, None), None
        except CallFailed as failed:
            found, key = failed.name, failed.key
        name = f"{driver.name}, {method} at {behaviours}"
        require(found == expected, f"{name}: {found} instead of {expected}")
        require(not any(keys[node] for node in spared), f"{name}: the nodes have got {keys}")
        used = {one for of_node in keys for one in of_node}
        require(len(used) == 1 and (None in used) == (method == "query"), f"{name}: {keys}")
        require(key is None or used == {key}, f"{name}: the error has the key {key}")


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
        url, keys = start(stack, "unknown")
        held = driver.connect(url, timeout=0.5).hold("door", log, 0, wait=2, ttl=1)
        require(held.exception(60).name == "Unavailable", f"{driver.name}: {held}")
        require(len(keys) > 1 and len(set(keys)) == 1, f"{driver.name} has used the keys {keys}")


def check_secrets(driver):
    url = f"http://{free_addresses(1)[0]}"
    client = driver.connect(url, token="hunter2\n", timeout=0.2)
    with_user = url.replace("//", "//me:hunter2@")
    for error in (client.error("command", None), client.error("connect", with_user)):
        require("hunter2" not in str(error), f"{driver.name}: {error}")
