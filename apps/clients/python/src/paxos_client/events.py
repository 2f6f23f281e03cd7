"""Splits a stream of server-sent events. A node ends each line with a line feed alone."""

Block = tuple[str | None, str | None, str | None]
"""The fields `id`, `event` and `data` of one event. A quiet stream sends ids without data."""


class EventParser:
    def __init__(self) -> None:
        self.rest = bytearray()
        """The beginning of an event."""

    def read(self, data: bytes) -> list[Block]:
        """Returns the events that this piece of the stream completes."""
        searched = max(len(self.rest) - 1, 0)
        self.rest += data
        if (end := self.rest.rfind(b"\n\n", searched)) < 0:
            return []
        lines = self.rest[: end + 1].decode(errors="replace").split("\n")
        del self.rest[: end + 2]
        blocks: list[Block] = []
        last_id = event = text = None
        for line in lines:
            if line:
                name, _, value = line.partition(": ")
                if name == "data":
                    text = value
                elif name == "id":
                    last_id = value
                elif name == "event":
                    event = value
            else:
                blocks.append((last_id, event, text))
                last_id = event = text = None
        return blocks
