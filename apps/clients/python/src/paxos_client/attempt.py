"""One request on one connection."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .connection import Address, Connection
from .failures import failure_of, outcome_of
from .pool import Pool


@dataclass(slots=True)
class Request:
    method: str
    path: str
    field: str
    """A field of the answer. A success without it does not come from a node."""
    body: bytes | None = None
    key: str | None = None
    """The idempotency key of a command. Any other request must be safe to repeat."""
    is_key_new: bool = True
    is_query: bool = False
    """A query can end the node that runs it, so it must not reach one node after the other."""
    is_urgent: bool = False
    """It keeps or ends a session of a lock, so it waits for no other call."""
    outlives_client: bool = False

    def names_method(self) -> bool:
        return self.path.startswith(("/v1/command/", "/v1/query/"))


class Attempt:
    def __init__(
        self, request: Request, address: Address, connection: Connection, on_end: Callable[[], None]
    ) -> None:
        self.request = request
        self.address = address
        self.connection = connection
        self.on_end = on_end
        self.probe_timer: asyncio.TimerHandle | None = None
        """It is missing once the node has answered the probe."""
        self.outcome: Any = None
        """The JSON of the answer, or a `Failure`."""

    def is_sent(self) -> bool:
        """Whether the node may have received the request."""
        return self.connection.has_sent and not self.probe_timer

    def send(self) -> None:
        request = self.request
        head = self.address.head(request.method, request.path)
        if request.key is not None:
            head += f"idempotency-key: {request.key}\r\n"
        if request.body is not None:
            head += f"content-type: application/json\r\ncontent-length: {len(request.body)}\r\n"
        self.connection.send(f"{head}\r\n".encode() + (request.body or b""), self.on_response)

    def send_after_probe(self, pool: Pool, seconds: float) -> None:
        """Sends the request only if the node answers a probe in time."""
        timer = pool.loop.call_later(seconds, self.connection.close, TimeoutError())
        self.probe_timer = timer

        def on_response(error: Exception | None) -> None:
            response = self.connection.response
            if error:
                self.on_response(error)
            elif response.status in (502, 504):
                self.connection.close()
                self.on_response(ConnectionError(f"status {response.status} for a probe"))
            elif response.is_complete:
                timer.cancel()
                self.probe_timer = None
                if not self.connection.is_usable():
                    self.connection = pool.new_connection(self.address)
                self.send()

        probe = self.address.head("GET", "/livez")
        self.connection.send(f"{probe}\r\n".encode(), on_response)

    def stop(self, pool: Pool | None) -> None:
        """Nothing is sent after this. The pool gets the connection, unless that is still busy."""
        if self.probe_timer:
            self.probe_timer.cancel()
        # A response and its parser refer to each other, so Python would free the body late.
        self.connection.response.body.clear()
        if pool and self.outcome:
            pool.keep(self.address, self.connection)
        else:
            self.connection.close()

    def on_response(self, error: Exception | None) -> None:
        response = self.connection.response
        if error:
            self.outcome = failure_of(error, self.is_sent())
        elif response.is_complete:
            self.outcome = outcome_of(response, self.request.field, self.request.names_method())
        else:
            return
        self.on_end()
