"""Gives a node a file system of its own, on a device with a limited rate. It needs root.

The images still share the real disk, which must be faster than all of them together. A sync waits
for its writes, but does not flush the real disk, because that would delay the other nodes.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from nodes import skip

GROUPS = Path("/sys/fs/cgroup")


def run(*words: object) -> str:
    return subprocess.check_output(list(map(str, words)), text=True).strip()


def limit_rate(stack: ExitStack, device: str, bytes_per_second: int) -> Path:
    """Returns a control group. Its version 1 does not limit the threads of the kernel, which write
    the journal and data that no process syncs."""
    is_version_1 = (GROUPS / "blkio").is_dir()
    group = (GROUPS / "blkio" if is_version_1 else GROUPS) / f"paxos-test-{Path(device).name}"
    group.mkdir(exist_ok=True)
    stack.callback(group.rmdir)
    number = os.stat(device).st_rdev
    name = f"{os.major(number)}:{os.minor(number)}"
    if is_version_1:
        for way in ("read", "write"):
            (group / f"blkio.throttle.{way}_bps_device").write_text(f"{name} {bytes_per_second}")
    else:
        (group / "io.max").write_text(f"{name} rbps={bytes_per_second} wbps={bytes_per_second}")
    return group


@contextmanager
def slow_disk(folder: Path, size: int, bytes_per_second: int) -> Iterator[list[str]]:
    """Moves the contents of a folder to such a disk, which takes its place. Gives the words that
    run a program with the limit."""
    image = folder.with_suffix(".img")
    original = folder.rename(folder.with_suffix(".original"))
    folder.mkdir()
    with ExitStack() as stack:
        try:
            run("truncate", "--size", size, image)
            run("mkfs.ext4", "-q", "-m0", "-T", "largefile", image)
            device = run("losetup", "--find", "--show", "--direct-io=on", image)
            stack.callback(run, "losetup", "--detach", device)
            # With `discard`, the image takes only the space of its present files.
            run("mount", "-o", "nobarrier,discard,noinit_itable", device, folder)
            stack.callback(run, "umount", "--lazy", folder)
            group = limit_rate(stack, device, bytes_per_second)
        except (OSError, subprocess.CalledProcessError) as error:
            skip(f"a slow disk cannot be created: {error}")
        shutil.copytree(original, folder, dirs_exist_ok=True)
        yield ["sh", "-ec", 'echo $$ >"$0"; exec "$@"', str(group / "cgroup.procs")]
