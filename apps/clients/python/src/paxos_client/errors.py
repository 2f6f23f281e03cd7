"""The errors of a call. A command fails with `NoEffect` or with `OutcomeUnknown`."""

from typing import Any


class PaxosError(Exception):
    """Any error of a call or a lock."""


class NoEffect(PaxosError):
    """The call has changed nothing, and never will."""


class Rejected(NoEffect):
    """The service or the node has refused the call. A repeat gets the same answer."""

    def __init__(
        self, message: str, status: int, code: str | None = None, detail: Any = None
    ) -> None:
        super().__init__(message, status, code, detail)
        self.status = status
        """The HTTP status."""
        self.code = code
        """Distinguishes errors with one status, such as `dropped`."""
        self.detail = detail
        """With the code `refused`: the JSON of the error that the method has returned."""

    def __str__(self) -> str:
        return str(self.args[0])


class Unavailable(NoEffect):
    """No node could serve the call in time. A new call is safe."""

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code
        """It is `too_new` if the version that the cluster runs does not have the call yet."""


class Suspected(NoEffect):
    """Two nodes have died with the query. Each repeat may end two more, so read their logs."""


class OutcomeUnknown(PaxosError):
    """The command may have run, or may still run. Repeat it only with its `key`."""

    def __init__(self, message: str, key: str) -> None:
        super().__init__(message, key)
        self.key = key
        """The idempotency key of the command."""

    def __str__(self) -> str:
        return f"the outcome is unknown, so repeat only with the key {self.key}: {self.args[0]}"


class LockBusy(NoEffect):
    """Another client still holds the lock at the end of the wait."""


class LockLost(PaxosError):
    """The lock was not renewed in time, or it was released."""
