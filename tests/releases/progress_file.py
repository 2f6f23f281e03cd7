"""Reads the file `progress` in a data directory."""

from pathlib import Path

CHECKSUM_BYTES = 4


def knows_progress(data: Path) -> bool:
    """False from a start without a reliable note until the log has the node's entry `Started`."""
    note = (data / "progress").read_bytes()[CHECKSUM_BYTES:]
    # The varint `completed_below` precedes the tag of the option `doubtful_below`.
    last = next(at for at, byte in enumerate(note) if byte < 0x80)
    return note[last + 1] == 1
