"""Controls headless Chromium through chromedriver, for the scripts in this folder."""

import base64
import json
import os
import subprocess
import time
import urllib.error
import urllib.request

from nodes import Failed, free_addresses, until

DESK, PHONE = (1280, 900), (390, 844)


class Driver:
    """The process that controls browsers."""

    def __init__(self):
        address = free_addresses(1)[0]
        self.url = f"http://{address}"
        port = address.rpartition(":")[2]
        self.process = subprocess.Popen(["chromedriver", f"--port={port}"],
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        until("chromedriver answers", self.is_ready)

    def is_ready(self):
        try:
            return self.call("GET", "/status")["ready"]
        except OSError:
            return False

    def call(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60) as answer:
                return json.load(answer)["value"]
        except urllib.error.HTTPError as error:
            raise Failed(f"{path}: {json.load(error)['value']['message']}") from None

    def close(self):
        self.process.terminate()
        self.process.wait()


class Browser:
    """A browser window."""

    def __init__(self, driver, url):
        arguments = ["--headless=new", "--disable-gpu", "--disable-dev-shm-usage",
                     "--disable-component-update"]
        # Chromium does not start as root with its sandbox.
        arguments += ["--no-sandbox"] if os.geteuid() == 0 else []
        options = {"browserName": "chrome", "goog:chromeOptions": {"args": arguments},
                   "acceptInsecureCerts": True}
        answer = driver.call("POST", "/session", {"capabilities": {"alwaysMatch": options}})
        self.driver, self.path = driver, f"/session/{answer['sessionId']}"
        self.resize(DESK)
        self.open(url)

    def call(self, method, path, body=None):
        return self.driver.call(method, self.path + path, body)

    def open(self, url):
        self.call("POST", "/url", {"url": url})

    def run(self, script, *arguments):
        """Runs JavaScript in the page and returns its result."""
        return self.call("POST", "/execute/sync", {"script": script, "args": list(arguments)})

    def text(self, selector="main"):
        """The visible text of an element; empty while the page loads."""
        return self.run("return document.querySelector(arguments[0])?.innerText ?? ''", selector)

    def click(self, title):
        """Clicks the button with this title, as soon as it is enabled."""
        script = ("const button = [...document.querySelectorAll('button')]"
                  ".find((one) => one.innerText === arguments[0] && !one.disabled);"
                  "button?.click(); return Boolean(button)")
        until(f"the page has an enabled button {title!r}", lambda: self.run(script, title))

    def fill(self, selector, text):
        """Sets the value of a field, as a user does."""
        self.run("const field = document.querySelector(arguments[0]); field.value = arguments[1];"
                 "field.dispatchEvent(new Event('input', { bubbles: true }))", selector, text)

    def press(self, keys):
        """Presses keys in the element that has the focus."""
        active = next(iter(self.call("GET", "/element/active").values()))
        self.call("POST", f"/element/{active}/value", {"text": keys})

    def type(self, selector, keys):
        """Replaces the text of a field, key by key."""
        self.run("const field = document.querySelector(arguments[0]);"
                 "field.focus(); field.select()", selector)
        self.press(keys)

    def value(self, selector):
        return self.run("return document.querySelector(arguments[0])?.value", selector)

    def add_window(self, url, kind="window"):
        """Opens and selects a further window, or a "tab". Returns its handle."""
        handle = self.call("POST", "/window/new", {"type": kind})["handle"]
        self.select(handle)
        self.open(url)
        return handle

    def select(self, handle):
        self.call("POST", "/window", {"handle": handle})

    def resize(self, size):
        metrics = {"width": size[0], "height": size[1], "deviceScaleFactor": 1,
                   "mobile": size == PHONE}
        self.emulate("Emulation.setDeviceMetricsOverride", metrics)

    def emulate(self, command, parameters):
        self.call("POST", "/goog/cdp/execute", {"cmd": command, "params": parameters})

    def check_layout(self, name, folder):
        """Checks that nothing is cut off at the side, for a desk and for a phone."""
        for size, kind, theme in ((DESK, "desk", "light"), (PHONE, "phone", "dark")):
            self.resize(size)
            feature = {"features": [{"name": "prefers-color-scheme", "value": theme}]}
            self.emulate("Emulation.setEmulatedMedia", feature)
            width = self.run("return document.documentElement.scrollWidth")
            if width > size[0]:
                raise Failed(f"{name} needs {width} pixels on a screen with {size[0]}")
            if self.run("return [...document.querySelectorAll('.scroll')]"
                        ".some((one) => one.scrollWidth > one.clientWidth)"):
                raise Failed(f"{name} cuts a table on a screen with {size[0]} pixels")
            if folder:
                time.sleep(1)  # So that the picture contains some history.
                picture = self.call("GET", "/screenshot")
                (folder / f"{name}-{kind}.png").write_bytes(base64.b64decode(picture))
        self.resize(DESK)

    def close(self):
        self.call("DELETE", "")
