"""What reads and watches return."""

import json
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeVar

T = TypeVar("T")

ReadLevel = Literal["linearizable", "lease", "stale"]

DECODER = json.JSONDecoder()


@dataclass(frozen=True)
class Read(Generic[T]):
    """An answer, and the state that it comes from."""

    answer: T
    slot: int
    """The last slot in that state. A watch with `after=slot` has every later change."""
    behind_ms: int | None
    """For a stale read: the maximum age of that state, if it is known."""


@dataclass(frozen=True)
class Event:
    """An event of the service."""

    topic: str
    slot: int
    event: Any
    """Its JSON, or its encoded `bytes` if the program has declared no type for it."""


@dataclass(frozen=True)
class Message:
    """A message in a room of the chat."""

    seq: int
    author: str
    text: str
    said_at: str
    """The date in RFC 3339."""


@dataclass(frozen=True)
class Lagged:
    """The watch has missed events or messages, and continues after them. Read the state again."""

    reason: str


def decode(text: str) -> Any:
    """Like `json.loads`, which needs twice the time for a short text."""
    text = text.strip()
    value, end = DECODER.raw_decode(text)
    if end < len(text):
        raise ValueError("further text follows the JSON")
    return value
