"""A client for the HTTP API of a replicated service. `Client` blocks, and `AsyncClient` awaits."""

from .blocking import Chat, Client, Counter
from .client import AsyncChat, AsyncClient, AsyncCounter
from .errors import (
    LockBusy,
    LockLost,
    NoEffect,
    OutcomeUnknown,
    PaxosError,
    Rejected,
    Suspected,
    Unavailable,
)
from .lock import HeldLock
from .values import Event, Lagged, Message, Read, ReadLevel

__all__ = [
    "AsyncChat",
    "AsyncClient",
    "AsyncCounter",
    "Chat",
    "Client",
    "Counter",
    "Event",
    "HeldLock",
    "Lagged",
    "LockBusy",
    "LockLost",
    "Message",
    "NoEffect",
    "OutcomeUnknown",
    "PaxosError",
    "Read",
    "ReadLevel",
    "Rejected",
    "Suspected",
    "Unavailable",
]
