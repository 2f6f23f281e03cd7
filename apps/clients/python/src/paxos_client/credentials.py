"""Turns the credential of a client into a TLS context."""

import base64
import os
import ssl
import tempfile
from pathlib import Path

from .revocations import refuse_revoked

LINE_PREFIX = "paxos1."


def tls_context(credential: str | Path | None, ca: str | Path | None) -> ssl.SSLContext:
    """`credential` is the line of `PAXOS_CREDENTIAL`, or a folder with the three `.pem` files."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusted = []
    if isinstance(credential, str) and credential.strip().startswith(LINE_PREFIX):
        load_line(context, credential.strip())
    elif credential is not None:
        load_folder(context, Path(credential))
        trusted.append(Path(credential, "ca.pem"))
    if ca is not None:
        context.load_verify_locations(ca)
        trusted.append(Path(ca))
    elif credential is None:
        context.load_default_certs()
    refuse_revoked(context, "".join(file.read_text("latin-1") for file in trusted))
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
        load_key(context, pem("CERTIFICATE", certificate) + pem("PRIVATE KEY", key))
    except (ValueError, ssl.SSLError):
        raise ValueError("the credential is incomplete: copy the whole file") from None


def load_key(context: ssl.SSLContext, text: str) -> None:
    """The module `ssl` reads a key only from a file. Only this user can read these."""
    if hasattr(os, "memfd_create"):
        # A container may have no writable folder.
        with open(os.memfd_create("credential"), "w") as file:
            print(text, file=file, flush=True)
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    else:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "credential").write_text(text)
            context.load_cert_chain(Path(folder, "credential"))


def pem(label: str, der: bytes) -> str:
    return f"-----BEGIN {label}-----\n{base64.encodebytes(der).decode()}-----END {label}-----\n"
