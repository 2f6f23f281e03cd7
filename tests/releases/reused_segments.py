"""Takes a node back to a release while its last segment has old content after the frames."""

import re
from pathlib import Path

from deployment import PATIENT, TIMEOUT, Deployment, require, until

LINES = 1000
# A terminator, and the text of a trimmed message soon after it.
OLD_CONTENT = re.compile(rb"\xff{4}(?<=\x00{32}.{8}).{0,4000}?x{1000}", re.DOTALL)


def go_back_with_reused_segment(old: Path, new: Path, folder: Path) -> None:
    """The cluster has one node, so no peer can replace what the old program fails to read."""
    with Deployment(old, folder) as cluster:
        cluster.run("init --nodes ADDRESS")
        cluster.configure(segment_bytes=8 << 20, every_bytes=256 << 10)
        said: list[str] = []

        def say() -> None:
            said.extend([f"message-{len(said) + line}" for line in range(LINES)])
            client = cluster.spawn("say", f"say tea - {PATIENT}")
            text = "".join(f"{line} {'x' * 4000}\n" for line in said[-LINES:])
            client.communicate(text.encode(), TIMEOUT)
            require(client.returncode == 0, cluster.log("say"))

        def has_old_content() -> bool:
            return bool(OLD_CONTENT.search(max(folder.glob("node-1/data/*.seg")).read_bytes()))

        def writes_into_reused_segment() -> bool:
            say()
            return has_old_content()

        def is_killed_in_reused_segment() -> bool:
            cluster.start(1, program=new)
            until("a segment is reused", writes_into_reused_segment)
            cluster.kill_all()
            return has_old_content()

        # A retained segment is not reused.
        cluster.settings(1).write_text("hold_upgrade = true\ncatch_up_bytes = 0\n")
        until("it is still the last one", is_killed_in_reused_segment)
        cluster.settings(1).unlink()
        cluster.run("log verify --node 1")
        for program in (old, old, new):
            cluster.start(1, program=program)
            history = cluster.run(f"history tea --limit {LINES} --read linearizable {PATIENT}")
            require(re.findall(r"message-\d+", history) == said[-LINES:], "messages are lost")
            say()
            cluster.kill_all()
