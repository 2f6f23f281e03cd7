"""Runs a workload against etcd in the way of `counter bench`, and reports in its format.

The clients use gRPC: the JSON gateway would add a hop and a third to each value. They begin at the
leader, share connections, and do not measure their first operation, which has no value.
"""

import argparse
import asyncio
import json
import math
import time
from typing import TextIO

import grpc
from service import Workload

CLIENTS_PER_CONNECTION = 64
# Field 1 of etcdserverpb.PutRequest and RangeRequest, and the tag of field 2 of the former.
KEY_FIELD = b"\x0a\x05bench"
VALUE_TAG = b"\x12"
RETRY_DELAY = 0.005


class Client:
    def __init__(self, workload: Workload, channels: list[grpc.aio.Channel]) -> None:
        self.workload = workload
        method, self.request = "Range", KEY_FIELD
        if not workload.reads:
            method = "Put"
            self.request += VALUE_TAG + varint(workload.size) + b"Z" * workload.size
        self.calls = [channel.unary_unary(f"/etcdserverpb.KV/{method}") for channel in channels]

    async def operate(self, request: bytes) -> bool:
        """Tries one node after the other. Returns whether one has answered in time."""
        deadline = time.monotonic() + self.workload.timeout
        while (left := deadline - time.monotonic()) > 0:
            try:
                await self.calls[0](request, timeout=self.workload.retry_after or left)
                return True
            except grpc.RpcError:
                # A slow leader remains the best choice, unless the workload expects its failure.
                if self.workload.retry_after:
                    self.calls.append(self.calls.pop(0))
                await asyncio.sleep(RETRY_DELAY)
        return False


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def connect(workload: Workload, endpoints: list[str]) -> list[Client]:
    count = workload.connections or math.ceil(workload.clients / CLIENTS_PER_CONNECTION)
    # Otherwise all channels to a node share one connection.
    options = [("grpc.use_local_subchannel_pool", 1)]
    channels = [
        [grpc.aio.insecure_channel(f"ipv4:{endpoint}", options) for endpoint in endpoints]
        for _ in range(count)
    ]
    return [Client(workload, channels[number % count]) for number in range(workload.clients)]


async def measure(
    workload: Workload, endpoints: list[str], limit: float, history: TextIO | None
) -> dict[str, float]:
    origin = time.monotonic_ns()
    clients = connect(workload, endpoints)
    await asyncio.gather(*(client.operate(KEY_FIELD) for client in clients))
    micros: list[float] = []
    failed: list[float] = []
    start = time.monotonic()

    async def work(client: Client) -> None:
        while (sent := time.monotonic()) < start + workload.seconds and len(micros) < limit:
            succeeded = await client.operate(client.request)
            (micros if succeeded else failed).append((time.monotonic() - sent) * 1e6)
            if history and succeeded:
                line = {"type": "ok", "time": time.monotonic_ns() - origin}
                print(json.dumps(line), file=history)

    await asyncio.gather(*map(work, clients))
    if history:
        history.close()
    ordered = sorted(micros + failed) or [0]
    return {
        "operations": len(micros),
        "throughput": len(micros) / (time.monotonic() - start),
        "p50_us": ordered[len(ordered) // 2],
        "p99_us": ordered[len(ordered) * 99 // 100],
        "max_us": ordered[-1],
        "failed": len(failed),
    }


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("workload", type=lambda text: Workload(**json.loads(text)), help="as JSON")
    parser.add_argument("endpoints", nargs="+", help="the leader first")
    parser.add_argument("--limit", type=int, default=math.inf, help="of operations")
    parser.add_argument("--history", type=lambda path: open(path, "w"), help="a file for answers")
    print(json.dumps(asyncio.run(measure(**vars(parser.parse_args())))))
