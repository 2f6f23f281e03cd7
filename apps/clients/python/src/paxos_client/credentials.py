"""Turns the credential of a client into a TLS context."""

import base64
import ssl
import tempfile
from pathlib import Path

LINE_PREFIX = "paxos1."


def tls_context(credential: str | Path | None, ca: str | Path | None) -> ssl.SSLContext:
    """`credential` is the line of `PAXOS_CREDENTIAL`, or a folder with the three `.pem` files."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if isinstance(credential, str) and credential.strip().startswith(LINE_PREFIX):
        load_line(context, credential.strip())
    elif credential is not None:
        load_folder(context, Path(credential))
    if ca is not None:
        context.load_verify_locations(ca)
    elif credential is None:
        context.load_default_certs()
    return context


def load_folder(context: ssl.SSLContext, folder: Path) -> None:
    try:
        context.load_verify_locations(folder / "ca.pem")
        context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    except OSError as error:
        # The text may be a damaged credential or a secret, so the error must not quote it.
        raise ValueError(
            "the credential is neither a line of `certs new`, nor a folder with cert.pem, "
            f"key.pem and ca.pem: {error.strerror}"
        ) from None


def load_line(context: ssl.SSLContext, line: str) -> None:
    try:
        parts = line.removeprefix(LINE_PREFIX).split(".")
        certificate, key, *authorities = (base64.urlsafe_b64decode(f"{part}==") for part in parts)
        context.load_verify_locations(cadata=b"".join(authorities))
        # The module `ssl` reads a key only from a file. Only this user can read this one.
        with tempfile.NamedTemporaryFile("w") as file:
            file.write(pem("CERTIFICATE", certificate) + pem("PRIVATE KEY", key))
            file.flush()
            context.load_cert_chain(file.name)
    except (ValueError, ssl.SSLError):
        raise ValueError("the credential is incomplete: copy the whole file") from None


def pem(label: str, der: bytes) -> str:
    return f"-----BEGIN {label}-----\n{base64.encodebytes(der).decode()}-----END {label}-----\n"
