"""Checks the certificates of a node against revocation lists, by the rules of the nodes.

OpenSSL would demand a current list from each authority, also from one that has revoked nothing.
"""

import base64
import re
import ssl
from typing import Any

SECRET_AUTHORITY = b"paxos secret authority"
"""The list of such an authority also applies to all other authorities."""

SEQUENCE = 0x30
VERSION = 0xA0

Element = tuple[int, bytes]
"""The tag and the content of an element of DER."""


def refuse_revoked(context: ssl.SSLContext, trusted: str) -> None:
    """`trusted` is the text of the files with the authorities."""
    revoked: set[tuple[bytes | None, bytes]] = set()
    for text in re.findall(r"-----BEGIN X509 CRL-----([^-]*)", trusted):
        try:
            revoked.update(entries_of(base64.b64decode(text)))
        except (ValueError, IndexError):
            raise ValueError("a revocation list among the authorities is damaged") from None

    class CheckedConnection(ssl.SSLObject):
        _sslobj: Any

        def do_handshake(self) -> None:
            super().do_handshake()
            # The public method of this name needs Python 3.13.
            for certificate in self._sslobj.get_verified_chain():
                issuer, serial = identity_of(ssl.PEM_cert_to_DER_cert(certificate.public_bytes()))
                if (issuer, serial) in revoked or (None, serial) in revoked:
                    raise ssl.SSLCertVerificationError("the certificate of the node is revoked")

    if revoked:
        context.sslobject_class = CheckedConnection


def entries_of(revocation_list: bytes) -> list[tuple[bytes | None, bytes]]:
    """The issuer and the serial number of each revoked certificate (RFC 5280, section 5.1)."""
    _, issuer, *rest = (
        content for tag, content in signed_fields(revocation_list) if tag == SEQUENCE
    )
    scope = None if SECRET_AUTHORITY in issuer else issuer
    return [(scope, elements(entry)[0][1]) for entries in rest for _, entry in elements(entries)]


def identity_of(certificate: bytes) -> tuple[bytes, bytes]:
    """The issuer and the serial number (RFC 5280, section 4.1)."""
    serial, _, issuer, *_ = (
        content for tag, content in signed_fields(certificate) if tag != VERSION
    )
    return issuer, serial


def signed_fields(der: bytes) -> list[Element]:
    return elements(elements(elements(der)[0][1])[0][1])


def elements(der: bytes) -> list[Element]:
    found = []
    start = 0
    while start < len(der):
        tag = der[start]
        length = der[start + 1]
        start += 2
        if length >= 0x80:
            digits = length - 0x80
            length = int.from_bytes(der[start : start + digits])
            start += digits
        if start + length > len(der):
            raise ValueError("an element is incomplete")
        found.append((tag, der[start : start + length]))
        start += length
    return found
