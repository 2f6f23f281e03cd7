"""The target of `fuzz` for Python. A parser's result must not depend on the pieces of its input."""

import base64
import ssl
import subprocess
import sys
from contextlib import suppress

import atheris

with atheris.instrument_imports(include=["paxos_client"]):
    from paxos_client.events import EventParser
    from paxos_client.responses import Response
    from paxos_client.revocations import refuse_revoked

CONTEXT = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
NODE = subprocess.Popen(["node", "fuzz_target.mjs"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                        text=True)


def events(pieces):
    parser = EventParser()
    return [block for piece in pieces for block in parser.read(piece) if any(block)]


def response(pieces):
    found = Response()
    with suppress(ValueError):
        for piece in pieces:
            found.read(memoryview(piece))
        found.read_end()
    return found.is_complete and (found.status, found.body)


def fuzz(data):
    print(data.hex(), file=NODE.stdin, flush=True)
    size, whole = max(data[:1] + b"\1"), data[1:]
    pieces = [whole[start:start + size] for start in range(0, len(whole), size)]
    for parse in (events, response):
        assert parse(pieces) == parse([whole])
    with suppress(ValueError):
        refuse_revoked(CONTEXT, f"-----BEGIN X509 CRL-----{base64.b64encode(whole).decode()}")
    assert NODE.stdout.readline(), "the target for TypeScript has failed"


atheris.Setup(sys.argv, fuzz)
atheris.Fuzz()
