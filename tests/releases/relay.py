"""Relays on loopback that delay UDP datagrams."""

import select
import socket
import threading
import time
from collections import deque
from typing import Self

Address = tuple[str, int]


class Relay:
    """Forwards datagrams from a port to a target port and back, each after `delay` seconds."""

    def __init__(self, port: int, target: int, delay: float) -> None:
        self.front = bound(port)
        self.target = ("127.0.0.1", target)
        self.delay = delay
        # Each sender has its own socket towards the target, so that answers find their way back.
        self.backs: dict[Address, socket.socket] = {}
        self.senders: dict[int, Address] = {}
        self.readable = select.poll()
        self.readable.register(self.front, select.POLLIN)
        self.delayed: deque[tuple[float, socket.socket, bytes, Address]] = deque()
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.forward)

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.thread.join()
        for one in (self.front, *self.backs.values()):
            one.close()

    def forward(self) -> None:
        while not self.stopping.is_set():
            wait = self.delayed[0][0] - time.monotonic() if self.delayed else 0.1
            for descriptor, _ in self.readable.poll(max(wait, 0) * 1000):
                self.receive(descriptor)
            while self.delayed and self.delayed[0][0] <= time.monotonic():
                _, through, datagram, receiver = self.delayed.popleft()
                through.sendto(datagram, receiver)

    def receive(self, descriptor: int) -> None:
        due = time.monotonic() + self.delay
        if sender := self.senders.get(descriptor):
            self.delayed.append((due, self.front, self.backs[sender].recv(65536), sender))
            return
        datagram, source = self.front.recvfrom(65536)
        if source not in self.backs:
            back = self.backs[source] = bound(0)
            self.senders[back.fileno()] = source
            self.readable.register(back, select.POLLIN)
        self.delayed.append((due, self.backs[source], datagram, self.target))


def bound(port: int) -> socket.socket:
    one = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    one.bind(("127.0.0.1", port))
    return one
