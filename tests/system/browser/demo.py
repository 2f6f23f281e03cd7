"""The interactive demo, for the scripts in this folder."""

import fcntl
import os
import pty
import re
import signal
import struct
import termios
import threading

from nodes import Failed, until


class Demo:
    """`counter demo` in a terminal."""

    def __init__(self, binary):
        self.process, self.terminal = pty.fork()
        if self.process == 0:
            os.environ["TERM"] = "xterm"
            for name in ("DISPLAY", "WAYLAND_DISPLAY"):
                os.environ.pop(name, None)
            os.execv(binary, [binary, "demo"])
        fcntl.ioctl(self.terminal, termios.TIOCSWINSZ, struct.pack("HHHH", 40, 140, 0, 0))
        self.text = ""
        # If the output is not read, the demo blocks.
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        while True:
            try:
                self.text += os.read(self.terminal, 65536).decode(errors="replace")
            except OSError:
                return  # The demo has ended.

    def page(self):
        """The address of the page, once the demo shows it."""
        found = until("the demo shows its page",
                      lambda: re.search(r"http://[\d.]+:\d+", self.text))
        return found[0]

    def close(self):
        """Stops a demo that has not finished."""
        if self.process:
            os.kill(self.process, signal.SIGTERM)
            os.waitpid(self.process, 0)

    def press(self, key):
        os.write(self.terminal, key.encode())

    def finish(self):
        """Ends the demo and checks its result."""
        self.press("q")
        self.reader.join(60)
        _, status = os.waitpid(self.process, 0)
        self.process = None
        last = self.text.strip().splitlines()[-1]
        found = re.search(r"acknowledged (\d+), counter (\d+), lost 0, doubled 0", last)
        if status != 0 or not found or found[1] != found[2]:
            raise Failed(f"the demo ended with {status}: {last}")
        return found[0]
