"""The addresses of the nodes, and the state that all calls of a client share."""

import asyncio
import ipaddress
import re
import ssl
from collections.abc import Mapping, Sequence
from urllib.parse import quote, urlencode

from yarl import URL

from .connection import Address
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
        authorization = f"authorization: Bearer {token}\r\n" if token else ""
        distinct = {str(url).rstrip("/"): url for url in parsed}
        self.addresses = [address_of(url, tls, authorization) for url in distinct.values()]
        self.preferred = self.addresses[0]
        """The node that has answered last."""
        self.is_closed = False
        self._pool: Pool | None = None

    def pool(self) -> Pool:
        """Connections belong to one event loop. The child of a fork has another one."""
        if self._pool is None or self._pool.loop is not asyncio.get_running_loop():
            self._pool = Pool()
        return self._pool

    def after(self, last: Address) -> list[Address]:
        """All addresses in a circle, which ends with this one."""
        first = self.addresses.index(last) + 1
        return self.addresses[first:] + self.addresses[:first]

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


def address_of(url: URL, tls: ssl.SSLContext, authorization: str) -> Address:
    return Address(
        url=str(url).rstrip("/"),
        host=url.raw_host or "",
        port=url.port or 0,
        tls=tls if url.scheme == "https" else None,
        prefix=url.raw_path.rstrip("/"),
        headers=f"host: {url.host_port_subcomponent}\r\n{authorization}",
    )


def is_loopback(url: URL) -> bool:
    try:
        return ipaddress.ip_address(url.host or "").is_loopback
    except ValueError:
        return url.host == "localhost"
