"""Reads the responses of HTTP/1.1 from the bytes of one connection."""

import httptools

HEAD_MAX = 65_536


class Response:
    """The current response. httptools calls the attributes whose names begin with `on_`."""

    def __init__(self) -> None:
        self.status = 0
        """It is 0 until the head is complete."""
        self.headers: dict[bytes, bytes] = {}
        self.head_bytes = 0
        self.body = bytearray()
        """The body so far. The reader of a stream removes what it has used."""
        self.is_complete = False
        self.keeps_connection = False
        self.on_header = self.headers.__setitem__
        self.on_body = self.body.extend
        self.parser = httptools.HttpResponseParser(self)

    def header(self, name: bytes) -> str | None:
        """`name` is in lower case."""
        values = (value for other, value in self.headers.items() if other.lower() == name)
        return next((value.decode("latin-1").strip() for value in values), None)

    def expect_next(self) -> None:
        self.status = 0
        self.headers.clear()
        self.head_bytes = 0
        self.body.clear()
        self.is_complete = False

    def read(self, data: memoryview) -> None:
        """Raises `ValueError` if the bytes are invalid."""
        try:
            self.parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self.keeps_connection = False
            if not self.is_complete:
                raise ValueError(f"the answer is no valid HTTP/1.1: {error}") from None
        if not self.status:
            self.head_bytes += len(data)
            if self.head_bytes > HEAD_MAX:
                raise ValueError(f"the head of the answer has more than {HEAD_MAX} bytes")

    def read_end(self) -> None:
        """The server has closed the connection in order, which ends a body without a length."""
        has_length = self.header(b"content-length") or self.header(b"transfer-encoding")
        if self.status and not has_length:
            self.is_complete = True
        self.keeps_connection = False

    def on_message_begin(self) -> None:
        if self.is_complete:
            raise ValueError("the server answers without a request")

    def on_headers_complete(self) -> None:
        # The real response follows an interim one.
        if (status := self.parser.get_status_code()) >= 200:
            self.status = status

    def on_message_complete(self) -> None:
        self.is_complete = self.status != 0
        self.keeps_connection = self.parser.should_keep_alive()
