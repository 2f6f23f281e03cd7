"""Servers that a scenario controls: one that stands in for a node, and a relay to a real one."""

import json
import socket
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

REPLY = {"reply": 7, "answer": 7, "result": 7, "value": 7, "slot": 1, "session": 1, "token": 1}


class Exchange(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append((self.command, self.path, self.headers, self.body))
        self.server.script(self)

    do_POST = do_DELETE = do_GET

    def answer(self, status=200, body=REPLY, headers=()):
        text = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.begin(status, [("Content-Length", len(text)), *headers])
        self.wfile.write(text)

    def begin(self, status, headers):
        self.send_response(status)
        for header in headers:
            self.send_header(*header)
        self.end_headers()

    def stream(self, *chunks):
        self.begin(200, [("Transfer-Encoding", "chunked"), ("Connection", "close")])
        for chunk in chunks:
            self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))

    def hang(self):
        self.server.ended.wait()
        self.close_connection = True

    def die(self):
        self.close_connection = True

    def log_message(self, *_):
        pass


class StandIn(ThreadingHTTPServer):
    """Calls `script` with each `Exchange`."""

    request_queue_size = 1024

    def __init__(self, script=Exchange.answer, tls=None):
        super().__init__(("127.0.0.1", 0), Exchange)
        self.script, self.requests, self.ended = script, [], threading.Event()
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.ended.set()
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """Clients close the connections of attempts that they no longer need."""

    def got(self, method, path=""):
        return [request for request in self.requests
                if request[0] == method and request[1].startswith(path)]

    def keys(self, path=""):
        return [headers["Idempotency-Key"] for _, _, headers, _ in self.got("POST", path)]


class Gate(StandIn):
    """Holds the requests below this path back, until its block ends or `open` is called."""

    def __init__(self, path):
        opened = threading.Event()
        self.open = opened.set

        def script(exchange):
            if exchange.path.startswith(path):
                opened.wait()
            exchange.answer()

        super().__init__(script)

    def __exit__(self, *_):
        self.open()
        super().__exit__()


class Relay:
    """Counts the requests to a node."""

    def __init__(self, address):
        self.node, self.requests = address.split(":"), []
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            client = self.listener.accept()[0]
            node = socket.create_connection(self.node)
            for ends in ((client, node), (node, client)):
                threading.Thread(target=self.pump, args=ends, daemon=True).start()

    def pump(self, source, target):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                self.requests += [None] * data.count(b" HTTP/1.1\r\n")
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
