"""What the tests of proxies and certificates share."""

import http.client
import json
import ssl
import subprocess
from collections import namedtuple

Answer = namedtuple("Answer", "status headers body")


def openssl(folder, words):
    subprocess.run(["openssl", *words.split()], cwd=folder, check=True, capture_output=True)


def serve_https(cluster):
    """HTTPS needs an address other than loopback."""
    cluster.http = {node: it.replace("127.0.0.1", "0.0.0.0") for node, it in cluster.http.items()}


def connect(address, context=None):
    if context is None:
        return http.client.HTTPConnection(address, timeout=30)
    return http.client.HTTPSConnection(address, timeout=30, context=context)


def call(address, request, context=None, body=None, **headers):
    """Sends a request such as "GET /livez". In the names of headers, `_` stands for `-`."""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    if body is not None:
        body, headers["Content-Type"] = json.dumps(body), "application/json"
    connection = connect(address, context)
    try:
        connection.request(*request.split(), body, headers)
        response = connection.getresponse()
        text = response.read().decode()
        is_json = text and "json" in response.headers.get("Content-Type", "")
        return Answer(response.status, response.headers, json.loads(text) if is_json else text)
    finally:
        connection.close()


def trusting(authority, identity=None):
    """A TLS context that checks names and follows RFC 5280 strictly, as Python 3.13 does."""
    context = ssl.create_default_context(cafile=authority)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    if identity:
        context.load_cert_chain(identity / "cert.pem", identity / "key.pem")
    return context
