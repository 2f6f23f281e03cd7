"""Stops a node of `disk-counter` whose idempotency keys have memos."""

import json
from http.client import HTTPConnection
from typing import TypedDict

from contents import call
from deployment import ADMIN, PATIENT, TIMEOUT, Deployment, free_port, require, until


class KeyedRequest(TypedDict):
    """A request to `POST /double`, and its first answer."""

    key: str
    body: list[str]
    answer: list[int]


def fill_memos(cluster: Deployment) -> list[KeyedRequest]:
    """Sends a request before the snapshot, and one after it. Each has two commands."""
    cluster.run("init --nodes ADDRESS")
    cluster.configure(segment_bytes=4096)
    port = free_port()
    cluster.spawn("node-1", f"{cluster.serve_line(1)} --http 127.0.0.1:{port}")
    until("node 1 is ready", lambda: "node 1 ready" in cluster.log("node-1"))
    cluster.run(f"keys set --lifetime 720h {ADMIN}")
    for name, value in (("a", 3), ("b", 5)):
        cluster.run(f"{call('command', 'Incr', name=name, by=value)} {PATIENT}")
    requests = [double(port, "snapshot")]
    cluster.run(f"snapshot now {ADMIN}")
    requests.append(double(port, "tail"))
    require([double(port, one["key"]) for one in requests] == requests, "a repeat reads anew")
    cluster.kill_all()
    return requests


def double(port: int, key: str) -> KeyedRequest:
    body = ["a", "b"]
    connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
    headers = {"Idempotency-Key": key, "Content-Type": "application/json"}
    connection.request("POST", "/double", json.dumps(body, separators=(",", ":")), headers)
    response = connection.getresponse()
    text = response.read().decode()
    connection.close()
    require(response.status == 200, f"POST /double gets {response.status}: {text}")
    return {"key": key, "body": body, "answer": json.loads(text)}
