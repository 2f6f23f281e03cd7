"""Rewrites the log of a stopped node as if its data directory had never reached format 10."""

import json
import struct
from pathlib import Path

FRAMES_FROM = 512
HEADER = 32
PLAIN_SIGNATURE = bytes([1, 0, 0, 0])


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def remove_key_from_frames(data: Path) -> None:
    """Gives all frames version 1 and a CRC. The caller must replace the identity file."""
    identity = json.loads((data / "identity.json").read_text())["identity"]
    owner = bytes.fromhex(identity["cluster"])[::-1] + struct.pack("<Q", identity["node"])
    for path in [*data.glob("log-*.seg"), *data.glob("spare-*-*.tmp")]:
        segment = bytearray(path.read_bytes())
        prefix = owner + struct.pack("<I", int(path.stem.split("-")[1]))
        for start in (0, FRAMES_FROM):
            at = start
            while length := int.from_bytes(segment[at:at + 4], "little"):
                end = at + HEADER + length
                if segment[at + 4:at + 8] != PLAIN_SIGNATURE:
                    segment[at + 4:at + 8] = PLAIN_SIGNATURE
                    covered = bytes(segment[at:at + 28] + segment[at + HEADER:end])
                    crc = crc32c(prefix + struct.pack("<Q", at) + covered)
                    struct.pack_into("<I", segment, at + 28, crc)
                at = end
        path.write_bytes(segment)
