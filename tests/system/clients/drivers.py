"""Installs both clients from built packages, and calls them through their drivers."""

import itertools
import json
import shutil
import subprocess
import sys
import threading
from concurrent.futures import Future
from pathlib import Path

from nodes import Failed, require

HERE = Path(__file__).resolve().parent
SOURCES = HERE.parents[2] / "apps/clients"
# Seconds that any call may take.
PATIENCE = 120


class CallFailed(Failed):
    def __init__(self, answer):
        super().__init__(f"{answer['error']}: {answer['text']}")
        self.name, self.key = answer["error"], answer.get("key")
        self.text, self.status = answer["text"], answer.get("status")
        self.code, self.detail = answer.get("code"), answer.get("detail")


def expect(found, expected):
    require(found == expected, f"{found!r} instead of {expected!r}")


def shell(script, folder):
    done = subprocess.run(["sh", "-ec", script], cwd=folder, capture_output=True, text=True)
    require(done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}")


def install_python(folder, *libraries):
    """Returns the interpreter of a new environment with the client and these libraries."""
    pip = f"{sys.executable} -m pip --disable-pip-version-check -q"
    shell(f"""{pip} wheel --no-deps --wheel-dir wheels '{SOURCES}/python'
              {sys.executable} -m venv --without-pip python
              {pip} --python python/bin/python install wheels/*.whl {" ".join(libraries)}""",
          folder)
    return folder / "python/bin/python"


def install_typescript(folder, *libraries):
    """Returns a new project with the client and these libraries."""
    shutil.copytree(SOURCES / "typescript", folder / "source",
                    ignore=shutil.ignore_patterns("node_modules", "dist"))
    install = "npm install --silent --no-audit --no-fund --prefer-offline"
    shell(f"""(cd source && {install} && npm pack --silent)
              mkdir project && cd project && echo '{{"type": "module"}}' >package.json
              {install} ../source/*.tgz {" ".join(libraries)}
              cp '{HERE}/driver.mjs' .""", folder)
    return folder / "project"


def command_lines(python, project):
    return {"python": [python, "-B", HERE / "driver.py", "blocking"],
            "asyncio": [python, "-B", HERE / "driver.py", "asyncio"],
            "typescript": ["node", project / "driver.mjs"]}


class Driver:
    """The process of one client library."""

    def __init__(self, name, process):
        self.name, self.process = name, process
        self.numbers, self.calls, self.items = itertools.count(), {}, {}
        self.input = threading.Lock()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            answer = json.loads(line)
            if "item" in answer:
                self.items[answer["id"]].append(answer["item"])
            elif "error" in answer:
                self.calls[answer["id"]].set_exception(CallFailed(answer))
            else:
                self.calls[answer["id"]].set_result(answer["result"])

    def begin(self, request):
        """Returns the future of the result, and a list that gets the items of a stream."""
        with self.input:
            number = next(self.numbers)
            self.calls[number], self.items[number] = Future(), []
            print(json.dumps({"id": number, **request}), file=self.process.stdin, flush=True)
        return self.calls[number], self.items[number]

    def connect(self, urls, **options):
        client = Remote(self, {"client": next(self.numbers)})
        client.call("connect", urls, **options)
        return client


class Remote:
    """A client, a counter or a room within a driver."""

    def __init__(self, driver, target):
        self.driver, self.target = driver, target

    def of(self, kind, name):
        return Remote(self.driver, {**self.target, "of": [kind, name]})

    def begin(self, method, arguments, options, **further):
        return self.driver.begin({**self.target, "method": method, "arguments": arguments,
                                  "options": options, **further})

    def call(self, method, *arguments, **options):
        return self.begin(method, arguments, options)[0].result(PATIENCE)

    def error(self, method, *arguments, **options):
        try:
            result = self.call(method, *arguments, **options)
        except CallFailed as failed:
            return failed
        raise Failed(f"{self.driver.name}: {method} has returned {result}")

    def stream(self, method, **options):
        return self.begin(method, [], options)[1]

    def hold(self, name, log, seconds, **options):
        """Holds a lock for some seconds or until its loss. Returns the future of its token."""
        return self.begin("lock", [name], options, log=str(log), seconds=seconds)[0]
