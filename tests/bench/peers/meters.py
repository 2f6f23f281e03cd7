"""Counts what a running process does. A meter wraps its command line, and is read several times."""

import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

ALLOCATORS = re.compile(r"mi_\w*(malloc|zalloc|realloc)")
CLOCKS = re.compile(r"clock_gettime|gettimeofday")


class Callgrind:
    """Instructions, allocations and clock reads."""

    def __init__(self, folder: Path, name: str) -> None:
        self.file = folder / f"{name}.callgrind"
        self.dumps = 0
        self.wrapper = ["valgrind", "--quiet", "--tool=callgrind", "--collect-systime=yes",
                        "--fair-sched=yes", "--compress-strings=no", "--compress-pos=no",
                        f"--callgrind-out-file={self.file}"]

    def take(self, pid: int) -> Counter[str]:
        """What the process has done since the last call."""
        subprocess.run(["vgdb", f"--pid={pid}", "dump"], capture_output=True, check=True)
        self.dumps += 1
        return items_in(self.last_profile().read_text())

    def last_profile(self) -> Path:
        return Path(f"{self.file}.{self.dumps}")


class Native:
    """Copied bytes and wake-ups. Valgrind would add wake-ups of its own."""

    def __init__(self, folder: Path, name: str) -> None:
        library = folder / "copies.so"
        if not library.exists():
            source = Path(__file__).with_name("copies.c")
            subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-fno-builtin", "-Wall", "-Werror",
                            "-o", library, source, "-ldl"], check=True)
        self.file = folder / f"{name}.copies"
        self.file.write_bytes(bytes(8))
        self.wrapper = ["env", f"LD_PRELOAD={library}", f"COPIES_FILE={self.file}"]
        self.before: Counter[str] = Counter()

    def take(self, pid: int) -> Counter[str]:
        """What the process has done since the last call."""
        threads = "".join(path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/status"))
        sleeps = re.findall(r"^voluntary_ctxt_switches:\s+(\d+)", threads, re.MULTILINE)
        now = Counter({"copied bytes": int.from_bytes(self.file.read_bytes(), sys.byteorder),
                       "wake-ups": sum(map(int, sleeps))})
        taken, self.before = now - self.before, now
        return taken


class Strace:
    """System calls. Under valgrind, a run lasts so long that those of the timers would dominate."""

    def __init__(self, folder: Path, name: str) -> None:
        self.file = folder / f"{name}.strace"
        # With -D, the traced program keeps the id of the process.
        self.wrapper = ["strace", "-D", "-f", "-qq", "-e", "raw=all", "-o", str(self.file)]
        self.before = 0

    def take(self, pid: int) -> Counter[str]:
        """What the process has done since the last call."""
        now = len(re.findall(r"^\d+ +\w+\(", self.file.read_text(), re.MULTILINE))
        taken, self.before = now - self.before, now
        return Counter({"system calls": taken})


Meter = Callgrind | Native | Strace


def items_in(profile: str) -> Counter[str]:
    """Under valgrind, each clock read is a system call."""
    items: Counter[str] = Counter()
    function = callee = ""
    lines = iter(profile.splitlines())
    for line in lines:
        name, _, value = line.partition("=")
        if name == "fn":
            function = value
        elif name == "cfn":
            callee = value
        elif name == "calls":
            if ALLOCATORS.match(callee) and not function.startswith(("mi_", "_mi_")):
                items["allocations"] += int(value.split()[0])
            # The next line repeats the costs of the callee.
            next(lines)
        elif line[:1].isdigit():
            _, instructions, calls, *_ = [*map(int, line.split()), 0, 0]
            items["instructions"] += instructions
            if CLOCKS.search(function):
                items["clock reads"] += calls
    return items
