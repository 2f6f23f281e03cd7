"""What a client sends, to whom it sends it, and how it reads streams.

Each check gets a `Workplace` and a driver of its own.
"""

import base64
import json
import random
import re
import ssl
import urllib.request
from itertools import pairwise

from drivers import PATIENCE, CallFailed, expect
from nodes import output_of, require, until
from stand_ins import StandIn

REFUSALS = ("ValueError", "TypeError")


def check_addresses(_, driver):
    """The constructor connects to nothing."""
    client = driver.connect("http://127.0.0.1:1")
    for typo in ("http://127.0.0.1:84o0", "http://127.0.0.1:84000", "http://:1", "http://[::1"):
        require(client.error("connect", ["http://127.0.0.1:1", typo]).name in REFUSALS, typo)
    for host in ("0.0.0.0", "[::]"):
        urls = ["https://127.0.0.1:1", f"http://{host}:1"]
        error = client.error("connect", urls, token="hunter2")
        require(error.name in REFUSALS and "unencrypted" in str(error), str(error))
        driver.connect(urls, token="hunter2", allow_plain_token=True)
        driver.connect(urls)
    driver.connect("http://localhost:1,http://127.0.0.2:1,http://[::1]:1", token="hunter2")


def check_equal_bytes(_, driver):
    value = {"b": [1, 2.5, None, True, 2**64 - 1], "\U0001f600": {"2": "é\n\x01\"", "10": {}},
             "\ufffd": "\u2028", "a": ""}
    wanted = ('{"a":"","b":[1,2.5,null,true,18446744073709551615],"\ufffd":"\u2028",'
              '"\U0001f600":{"10":{},"2":"é\\n\\u0001\\""}}').encode()
    with StandIn() as node:
        client = driver.connect(node.url)
        for form in (value, dict(reversed(value.items()))):
            client.call("command", form)
        client.of("counter", "a.b (é)!*'~").call("incr", 1)
        expect({body for *_, body in node.got("POST", "/v1/command")}, {wanted})
        expect(node.requests[-1][1], "/v1/counters/a%2Eb%20%28%C3%A9%29%21%2A%27~/incr")


def check_requests_of_methods(_, driver):
    name, escaped = "../a?b#é %", "%2E%2E%2Fa%3Fb%23%C3%A9%20%25"
    with StandIn(lambda got: got.answer(200, {"v": 1, "result": None, "slot": 5})) as node:
        client = driver.connect(node.url)
        expect(client.call("send", name), None)
        client.call("send", "book", {"seat": 2**64 - 1, "row": "é"}, key="mine")
        read = client.call("fetch", name, level="stale")
        expect((read["answer"], read["slot"]), (None, 5))
        expect([(path, body.decode()) for _, path, _, body in node.requests],
               [(f"/v1/command/{escaped}", "{}"),
                ("/v1/command/book", '{"row":"é","seat":18446744073709551615}'),
                (f"/v1/query/{escaped}?read=stale", "{}")])
        expect(node.keys()[1:], ["mine", None])
    # No client of release 0.5.0 has called a method, so there is no older form to try.
    reused = {"v": 1, "error": "other bytes", "code": "key_reused"}
    with StandIn(lambda got: got.answer(422, reused)) as node:
        failed = driver.connect(node.url).error("send", name, key="mine")
        expect((failed.name, len(node.requests)), ("OutcomeUnknown", 1))


def check_repeats(place, driver):
    """Also with the keys of a client of release 0.5.0, which has sent these bytes."""
    url, name = f"http://{place.counter.http[1]}", f"repeats.{driver.name}"
    client, command = driver.connect(url), {"Incr": {"name": name, "by": 1}}
    is_python = driver.name != "typescript"
    separators = None if is_python else (",", ":")
    old = {"/v1/command": command,
           f"/v1/counters/{name.replace('.', '%2E') if is_python else name}/incr": {"by": 1}}
    for number, (path, body) in enumerate(old.items()):
        headers = {"Content-Type": "application/json", "Idempotency-Key": f"{name}{number}"}
        request = urllib.request.Request(
            url + path, json.dumps(body, separators=separators).encode(), headers)
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()
    expect(client.call("command", command, key=f"{name}0"), {"Ok": 1})
    expect(client.of("counter", name).call("incr", 1, key=f"{name}1"), 2)

    for form in (command, {"Incr": {"by": 1, "name": name}}):
        expect(client.call("command", form, key=name), {"Ok": 3})
    failed = client.error("command", {"Incr": {"name": name, "by": 2}}, key=name)
    expect((failed.name, failed.key), ("OutcomeUnknown", name))
    expect(client.of("counter", name).call("get"), 3)


def check_retry_after(_, driver):
    for value in ("3600", "Fri, 31 Dec 2100 23:59:59 GMT"):
        def script(exchange, value=value):
            exchange.answer(429, {"v": 1, "error": "busy"}, [("Retry-After", value)])

        with StandIn(script) as busy, StandIn() as free:
            expect(driver.connect(busy.url).error("command", None, timeout=5).name, "Unavailable")
            expect(len(busy.requests), 1)
            expect(driver.connect([busy.url, free.url]).call("command", None), 7)


def check_forms_of_answers(_, driver):
    """A proxy may use any form that HTTP allows. Each answer arrives in random pieces."""
    chance = random.Random(1)
    body = '{"reply":"é\U0001f600"}'.encode()
    ok, sized = b"HTTP/1.1 200 OK\r\n", b"CONTENT-length:  %d \r\n\r\n%s" % (len(body), body)
    chunks = b"".join(b"1;a=b\r\n%c\r\n" % byte for byte in body)
    chunked = ok + b"Transfer-Encoding: chunked\r\n\r\n" + chunks
    valid = [ok + sized, ok + b"Long: " + b"x" * 3000 + b"\r\n" + sized,
             b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + ok + sized,
             chunked + b"0\r\n\r\n", chunked + b"000\r\nTrailer: a\r\n\r\n",
             chunked + b"%016x\r\n \r\n%016x\r\n\r\n" % (1, 0),
             ok + b"Connection: close\r\n" + sized, b"HTTP/1.0 200 OK\r\n" + sized,
             ok + b"Connection: close\r\n\r\n" + body]
    invalid = [b"SSH-2.0\r\n\r\n", ok + b"Content-Length: 3\r\n" + sized, chunked + b"x\r\n",
               ok + b"Transfer-Encoding: chunked\r\n" + sized, chunked + b"1\r\nab\r\n0\r\n\r\n",
               ok + b"Connection: close\r\nContent-Length: 99\r\n\r\n" + body]

    def script(exchange):
        answer = (valid + invalid)[int(exchange.body)]
        exchange.close_connection = b"close" in answer or b"1.0" in answer
        for piece in pieces(answer, 20, chance):
            exchange.wfile.write(piece)

    with StandIn(script) as node, StandIn() as spare:
        client = driver.connect(node.url, timeout=PATIENCE)
        for number in chance.choices(range(len(valid)), k=100):
            expect(client.call("command", number), "é\U0001f600")
        for number in range(len(valid), len(valid + invalid)):
            expect(driver.connect([node.url, spare.url]).call("command", number), 7)


def check_surplus_answer(_, driver):
    """No later call may take it for its own."""
    def script(exchange):
        answer = b'HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\n{"reply":%s}'
        exchange.wfile.write(answer % exchange.body + answer % b"0")

    with StandIn(script) as node:
        client = driver.connect(node.url)
        expect([client.call("command", number) for number in (1, 2, 3)], [1, 2, 3])


def check_endless_answers(_, driver):
    """A watch has no timeout, so it must leave a server that never ends its head or its error."""
    for start in (b"HTTP/1.1 200 OK\r\nendless: ", b"HTTP/1.1 503 Busy\r\n\r\n"):
        sent_all = []

        def script(exchange, start=start, sent_all=sent_all):
            exchange.wfile.write(start)
            for _ in range(1000):
                exchange.wfile.write(b"x" * 65_536)
            sent_all.append(start)

        with StandIn(script) as node:
            client = driver.connect(node.url)
            client.stream("watch", topic="a")
            until("the watch tries again", lambda node=node: len(node.requests) > 1)
            client.call("close")
        expect(sent_all, [])


def pieces(whole, cuts, chance):
    places = sorted({0, len(whole), *(chance.randrange(len(whole) + 1) for _ in range(cuts))})
    return [whole[start:end] for start, end in pairwise(places)]


def check_streams(_, driver):
    """A stream arrives in random chunks, breaks at a random byte, and has no `Cluster-Id`."""
    chance = random.Random(1)
    texts = ["".join(chance.choices("a: \n\u2028é\U0001f600", k=chance.randrange(20)))
             for _ in range(200)]

    def script(exchange):
        # Odd ids have no content, like those of a quiet stream.
        blocks = []
        for number in range(int(exchange.headers.get("Last-Event-ID", -1)) + 1, 2 * len(texts)):
            body = {"seq": number, "author": "", "text": texts[number // 2], "said_at": "2030"}
            data = "" if number % 2 else f"data: {json.dumps(body, ensure_ascii=False)}\n"
            blocks.append(f"id: {number}\n{data}\n" + chance.choice(["", ":\n\n"]))
        whole = "".join(blocks).encode()[:chance.randrange(3000, 6000)]
        exchange.stream(*pieces(whole, 500, chance), b"")

    with StandIn(script) as node:
        messages = driver.connect(node.url).of("chat", "tea").stream("follow")
        until("all messages arrive", lambda: len(messages) >= len(texts))
        expect([message.get("text") for message in messages], texts)
        last = str(2 * len(texts) - 1)
        until("it resumes after the last id", lambda: node.requests[-1][2]["Last-Event-ID"] == last)
        expect({headers["Cluster-Id"] for _, _, headers, _ in node.requests}, {None})


def check_fast_stream(place, driver):
    """The node sends faster than the program reads, so the connection pauses and resumes."""
    folder, text = new_cluster_folder(place), "é" * 1000
    body = json.dumps({"topic": "a", "slot": 1, "event": text}, ensure_ascii=False)

    def script(exchange):
        # A further connection would hide a first one that never resumes.
        if len(node.requests) == 1:
            exchange.stream(*[f"data: {body}\n\n".encode()] * 2000)
        exchange.hang()

    with StandIn(script, tls_of(folder / "node-1")) as node:
        events = driver.connect(node.url, credential=str(folder / "client")).stream("watch")
        until("all events arrive", lambda: len(events) >= 2000)
        expect([event.get("event") for event in events], [text] * 2000)


def new_cluster_folder(place):
    folder = place.new_file()
    output_of([place.counter.binary, "init", "--dir", folder, "--nodes",
               "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3"], "init")
    return folder


def tls_of(folder):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    return tls


def serial_of(folder):
    line = ["openssl", "x509", "-noout", "-serial", "-in", folder / "cert.pem"]
    return output_of(line, "openssl").partition("=")[2].lower()


def check_revoked_node(place, driver):
    """The other authority has no list, which must not matter."""
    own, other = new_cluster_folder(place), new_cluster_folder(place)
    output_of([place.counter.binary, "certs", "revoke", serial_of(own / "node-1"), "--cluster",
               own / "cluster.toml"], "certs revoke")
    for folder in (own / "node-1", own / "node-2", other / "node-1"):
        with StandIn(tls=tls_of(folder)) as node:
            client = driver.connect(node.url, credential=str(own / "client"),
                                    ca=str(other / "client/ca.pem"))
            if folder != own / "node-1":
                expect(client.call("command", None), 7)
                continue
            with_token = driver.connect(node.url, token="a", ca=str(own / "client/ca.pem"))
            for refusing in (client, with_token):
                failed = refusing.error("command", None, timeout=5)
                require(failed.name == "Unavailable" and "revoked" in str(failed), str(failed))
            expect(node.requests, [])
    check_damaged_lists(driver, own / "client/ca.pem")


def check_damaged_lists(driver, file):
    """A cut list is refused. One with a changed byte is refused or read, without another error."""
    chance, whole = random.Random(1), file.read_text()
    text = re.search(r"BEGIN X509 CRL-----\n([^-]*)", whole)[1]
    der = base64.b64decode(text)
    for _ in range(100):
        place = chance.randrange(1, len(der))
        for damaged in (der[:place], der[:place] + chance.randbytes(1) + der[place + 1:]):
            file.write_text(whole.replace(text, base64.encodebytes(damaged).decode()))
            try:
                driver.connect("https://127.0.0.1:1", ca=str(file))
                require(len(damaged) == len(der), f"a list of {place} bytes is accepted")
            except CallFailed as failed:
                require(failed.name in (*REFUSALS, "SSLError", "Error"), str(failed))


CHECKS = [check_addresses, check_equal_bytes, check_requests_of_methods, check_repeats,
          check_retry_after, check_forms_of_answers, check_surplus_answer, check_endless_answers,
          check_streams, check_fast_stream, check_revoked_node]
