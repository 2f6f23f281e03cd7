"""HTTPS clients of the Service. They never repeat a request, so every failure shows."""

import http.client
import json
import ssl
import threading
import time

from nodes import require

# Seconds between the requests of one client.
PAUSE = 0.05
# Whether each client keeps its connection until an answer has `Connection: close`.
KEEPS_CONNECTION = [False, False, True, True, True, True]


def connect():
    tls = ssl.create_default_context(cafile="shop/ca.pem")
    tls.load_cert_chain("shop/cert.pem", "shop/key.pem")
    return http.client.HTTPSConnection("counter-https", 8400, context=tls, timeout=30)


def call(connection, method, path):
    connection.request(method, path)
    answer = connection.getresponse()
    body = answer.read()
    if answer.status != 200:
        raise http.client.HTTPException(f"{answer.status} {body}")
    return json.loads(body)["value"]


def read_counter():
    return call(connect(), "GET", "/v1/counters/load")


def under_load(step):
    """Runs a step while clients increment one counter. Returns their figures as text."""
    first, done = read_counter(), threading.Event()
    values, durations, failures = [], [], []

    def client(keeps_connection):
        connection = connect()
        while not done.wait(PAUSE):
            start = time.monotonic()
            try:
                values.append(call(connection, "POST", "/v1/counters/load/incr"))
            except (OSError, ValueError, http.client.HTTPException) as error:
                failures.append(f"{time.strftime('%T')} {keeps_connection=}: {error!r}")
                connection.close()
            durations.append(time.monotonic() - start)
            if not keeps_connection:
                connection.close()
        connection.close()

    clients = [threading.Thread(target=client, args=[keeps]) for keeps in KEEPS_CONNECTION]
    for thread in clients:
        thread.start()
    try:
        step()
    finally:
        done.set()
        for thread in clients:
            thread.join()
    require(values, f"no request has succeeded: {failures[:20]}")
    figures = (f"{len(durations)} requests, {len(failures)} failed, "
               f"the slowest took {max(durations) * 1000:.0f} ms")
    require(not failures, "\n".join([figures, *failures[:20]]))
    require(sorted(values) == list(range(first + 1, read_counter() + 1)),
            "an increment was lost or doubled")
    return f"{figures}, lost 0, doubled 0"
