"""The addresses of the nodes, and the state that all calls of a client share."""

import asyncio
import ipaddress
import re
import ssl
from collections import deque
from collections.abc import Mapping, Sequence
from urllib.parse import quote, urlencode

from yarl import URL

from .pool import Pool


class Nodes:
    def __init__(
        self,
        urls: str | Sequence[str],
        tls: ssl.SSLContext,
        token: str | None,
        allow_plain_token: bool,
    ) -> None:
        listed = urls.replace(",", " ").split() if isinstance(urls, str) else urls
        parsed = [parse(url) for url in listed or [""]]
        token = token and token.strip()
        # Errors would quote an invalid header.
        if token and not re.fullmatch(r"[ -~]+", token):
            raise ValueError("the token must be one line of ASCII")
        exposed = [url for url in parsed if url.scheme == "http" and not is_loopback(url)]
        if token and exposed and not allow_plain_token:
            raise ValueError(
                f"{exposed[0]} would get the token unencrypted: use https, or pass "
                "allow_plain_token=True if the network encrypts it"
            )
        self.urls = list(dict.fromkeys(str(url).rstrip("/") for url in parsed))
        self.preferred = self.urls[0]
        """The node that has answered last."""
        self.is_closed = False
        self._tls = tls
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._pool: Pool | None = None

    def pool(self) -> Pool:
        """Connections belong to one event loop. The child of a fork has another one."""
        if self._pool is None or self._pool.loop is not asyncio.get_running_loop():
            self._pool = Pool(self._tls, self._headers)
        return self._pool

    def in_order(self) -> deque[str]:
        urls = deque(self.urls)
        urls.rotate(-self.urls.index(self.preferred))
        return urls

    def check_is_open(self) -> None:
        if self.is_closed:
            raise RuntimeError("the client is closed")

    async def close(self) -> None:
        self.is_closed = True
        await self.pool().close()


def segment(name: str) -> str:
    """A name as one part of a path. A proxy might resolve `.` and `..`."""
    return quote(name, safe="").replace(".", "%2E")


def with_parameters(path: str, parameters: Mapping[str, str | int | None]) -> str:
    query = urlencode({name: value for name, value in parameters.items() if value is not None})
    return f"{path}?{query}" if query else path


def parse(url: str) -> URL:
    try:
        if re.fullmatch(r"https?://[^@?#\s]+", url) and (parsed := URL(url)).host:
            return parsed
    except ValueError:
        pass
    # The text may contain a password, so the error must not quote it.
    raise ValueError("give each node as an address like https://h1:8400, without a user")


def is_loopback(url: URL) -> bool:
    try:
        return ipaddress.ip_address(url.host or "").is_loopback
    except ValueError:
        return url.host == "localhost"
