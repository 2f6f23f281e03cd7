"""What the end of one attempt says about its request."""

import math
import re
import ssl
import time
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from enum import Enum, auto
from typing import Any

from .responses import Response
from .values import decode

REFUSED_CREDENTIAL = re.compile(r"ALERT_(\w*CERTIFICATE\w*|UNKNOWN_CA|ACCESS_DENIED)")
"""The TLS alerts with which a server ends a handshake, before it reads any request."""

KEY_REUSED = "idempotency key was used for another"
"""Up to release 0.5.0, only these words distinguish that refusal from others with status 400."""


class Kind(Enum):
    UNSENT = auto()
    """The node has not received the request, or has declined it for now."""
    DENIED = auto()
    """The node has refused the certificate of the client, and has not read the request."""
    UNRECOGNIZED = auto()
    """The node does not know the method or an argument. A node with a newer program may."""
    UNKNOWN = auto()
    """The node, or a proxy, cannot say whether the command has run."""
    SILENT = auto()
    """A proxy has stopped waiting for the node."""
    DIED = auto()
    """The connection has ended while the node had the request."""
    FINAL = auto()
    """Another attempt would not help."""


@dataclass(frozen=True)
class Failure:
    kind: Kind
    text: str
    status: int = 0
    code: str | None = None
    retry_after: float = 0.0
    """The seconds for which the node wants no further attempt."""
    detail: Any = None
    """The error that a method of the service has returned."""

    def is_unreachable(self) -> bool:
        """Whether the attempt has ended before the node could get the request."""
        return self.kind is Kind.DENIED or (self.kind is Kind.UNSENT and not self.status)


def outcome_of(response: Response, field: str, names_method: bool = False) -> Any:
    """The JSON of a successful answer, which has this field, or a `Failure`."""
    status = response.status
    try:
        body = decode(response.body.decode())
    except (ValueError, RecursionError):
        body = None
    if not isinstance(body, dict):
        body = {}
    if status == 200 and field in body:
        return body
    retry_after = seconds_of(response.header(b"retry-after") or "0")
    # Gateways also write JSON with a field `error`, but without `v`.
    if "v" not in body or not isinstance(text := body.get("error"), str):
        # A proxy has answered. It may have passed the request on, and knows no other attempt.
        kind = Kind.FINAL if 300 <= status < 500 and status not in (408, 429) else Kind.UNKNOWN
        kind = {502: Kind.DIED, 504: Kind.SILENT}.get(status, kind)
        text = f"status {status} without an answer of a node"
        return Failure(kind, text, status, "outcome_unknown", retry_after)
    code = body.get("code")
    # The service chooses the status and the text of its errors, so neither has its usual meaning.
    if code == "refused":
        return Failure(Kind.FINAL, text, status, code, detail=body.get("detail"))
    # Up to release 0.5.0, a node has no paths for methods, and gives no code.
    if names_method and status == 404 and code is None:
        code = "unknown_method"
    if names_method and code in ("unknown_method", "unknown_argument"):
        return Failure(Kind.UNRECOGNIZED, text, status, code, retry_after=math.inf)
    if code == "key_reused" or (status == 400 and KEY_REUSED in text):
        text = "an earlier request with this key had other content, so look up its result"
        return Failure(Kind.FINAL, text, 422, "key_reused")
    kinds = {408: Kind.UNSENT, 429: Kind.UNSENT, 503: Kind.UNSENT, 504: Kind.UNKNOWN}
    return Failure(kinds.get(status, Kind.FINAL), text, status, code, retry_after)


def failure_of(error: Exception, is_sent: bool) -> Failure:
    if isinstance(error, ssl.SSLError) and (alert := REFUSED_CREDENTIAL.search(str(error))):
        text = f"the node refuses the credential: {alert[1].lower().replace('_', ' ')}"
        return Failure(Kind.DENIED, text, 401, "outcome_unknown")
    text = "no answer in time" if isinstance(error, TimeoutError) else str(error)
    return Failure(Kind.DIED if is_sent else Kind.UNSENT, text or type(error).__name__)


def seconds_of(retry_after: str) -> float:
    """The header has a number or a date."""
    try:
        if retry_after.isdigit():
            return float(retry_after)
        return max(math.ceil(parsedate_to_datetime(retry_after).timestamp() - time.time()), 0)
    except (ValueError, OverflowError):
        return 0.0
