"""Whole programs, for what concerns only one language: forks, signals, gevent and packages."""

import os
import subprocess
import textwrap

from drivers import PATIENCE, shell
from nodes import require
from stand_ins import StandIn

PYTHON_BEGINNING = """
import asyncio, json, os, signal, sys, threading, time, urllib.request
from paxos_client import AsyncClient, Client
COUNTER, LOCK = os.environ["COUNTER"], os.environ["LOCK"]
def lock_state(name):
    return json.load(urllib.request.urlopen(f"{LOCK}/v1/locks/{name}"))
"""

PYTHON = {
    # The child ends as a worker of gunicorn does, through all `finally` blocks.
    "fork": """
        client, later = Client(COUNTER), AsyncClient(COUNTER)
        counter = client.counter("fork")
        events = client.watch("fork", after=counter.read().slot)
        assert asyncio.run(later.counter("fork").incr()) == 1 == next(events).event
        with Client(LOCK).lock("fork", ttl=3600) as held:
            if not (child := os.fork()):
                assert held.lost
                assert counter.incr() == 2 and asyncio.run(later.counter("fork").incr()) == 3
                client.close()
                sys.exit()
            assert os.waitpid(child, 0)[1] == 0
            assert lock_state("fork")["holding"] == 1
        assert counter.incr() == 4 and [next(events).event for _ in range(3)] == [2, 3, 4]
    """,
    "exit handler": """
        import atexit
        counter = Client(COUNTER).counter("exit")
        # An exception of a handler would not change the exit code.
        def check():
            try:
                assert counter.incr() == 2
            except BaseException:
                os._exit(1)
        atexit.register(check)
        counter.incr()
    """,
    "ctrl-c": """
        def interrupt():
            while not lock_state("ctrl-c")["waiting"]:
                time.sleep(0.01)
            os.kill(os.getpid(), signal.SIGINT)
        async def wait():
            async with AsyncClient(LOCK) as client, client.lock("ctrl-c", ttl=3600):
                pass
        signal.signal(signal.SIGINT, signal.default_int_handler)
        with Client(LOCK).lock("ctrl-c", ttl=3600):
            for is_blocking in [True, False] * 5:
                threading.Thread(target=interrupt).start()
                try:
                    with Client(LOCK) as client:
                        if is_blocking:
                            with client.lock("ctrl-c", ttl=3600):
                                pass
                        asyncio.run(wait())
                except KeyboardInterrupt:
                    assert lock_state("ctrl-c")["waiting"] == 0
    """,
    "anyio": """
        import anyio
        async def main():
            async with AsyncClient(LOCK) as client:
                with anyio.CancelScope() as scope:
                    async with client.lock("anyio", ttl=3600):
                        scope.cancel()
                        await anyio.sleep(3600)
            assert lock_state("anyio")["holding"] == 0
        asyncio.run(main())
    """,
    "no answer stays in memory": """
        import gc, tracemalloc
        gc.disable()
        client, text = Client(os.environ["STAND_IN"]), "x" * 4_000_000
        tracemalloc.start()
        client.command(text)
        client.close()
        parsed = tracemalloc.Filter(True, "*/responses.py")
        traces = tracemalloc.take_snapshot().filter_traces([parsed]).traces
        assert sum(trace.size for trace in traces) < 1_000_000
    """,
    "no thread for a lookup": """
        import _thread
        client = Client(COUNTER.replace("127.0.0.1", "localhost"))
        client.counter("threads").get()
        def refuse(*_):
            raise RuntimeError("can't start new thread")
        _thread.start_new_thread = refuse
        # A watch always opens a new connection.
        slot = client.counter("threads").read().slot
        client.counter("threads").incr()
        assert next(client.watch("threads", after=slot)).event == 1
    """,
    "gevent": """
        import gevent
        counters = [Client(COUNTER).counter("gevent") for _ in range(2)]
        calls = [gevent.spawn(counter.incr) for counter in counters]
        assert sorted(call.get() for call in calls) == [1, 2]
        with Client(LOCK).lock("gevent") as lock:
            lock.check()
    """,
    # The greenlet of the parent's loop lives on in the child, and must not read its sockets.
    "gevent and a fork": """
        import paxos_client.streams
        paxos_client.streams.SILENCE_MAX = 3600
        client = Client(COUNTER)
        counter = client.counter("greenlets")
        events = client.watch("greenlets", after=counter.read().slot)
        assert counter.incr() == 1 == next(events).event
        if not (child := os.fork()):
            own = client.watch("greenlets", after=counter.read().slot)
            for value in range(2, 12):
                assert counter.incr() == value == next(own).event
            os._exit(0)
        # Until the child has ended, no greenlet of the parent runs.
        os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)
        assert [next(events).event for _ in range(10)] == list(range(2, 12))
    """,
    "close during a lookup": """
        import socket
        socket.getaddrinfo = lambda *_: (looking.release(), threading.Event().wait())
        looking = threading.Semaphore(0)
        async def main():
            client = AsyncClient("http://localhost:1")
            calls = asyncio.gather(client.query(None), client.query(None), anext(client.watch()),
                                   return_exceptions=True)
            await asyncio.to_thread(looking.acquire)
            await client.close()
            assert [str(error) for error in await calls] == ["the client is closed"] * 3
        asyncio.run(main())
    """,
    "numbers as names": """
        client = Client(os.environ["STAND_IN"])
        for command in ({2: 0, 10: 0}, {2: 0, "10": 0}):
            assert client.command(command) == '{"10":0,"2":0}'
    """,
    "no writable folder": """
        import tempfile
        tempfile.tempdir = "/proc"
        Client(COUNTER, os.environ["CREDENTIAL"])
    """,
    "licences": """
        from importlib.metadata import files
        assert {"LICENSE-APACHE", "LICENSE-MIT"} <= {file.name for file in files("paxos-client")}
    """,
}

NODE_BEGINNING = """
import assert from "node:assert/strict";
import { Client } from "paxos-client";
const { COUNTER, LOCK, STAND_IN } = process.env;
"""

NODE = {
    "one signal for many calls": """
        import { getEventListeners } from "node:events";
        const client = new Client(LOCK), stop = new AbortController(), { signal } = stop;
        await client.lock("signal", async () => {
          const waits = Array.from({ length: 20 }, () =>
            client.lock("signal", assert.fail, { signal, ttlMs: 3_600_000 }).catch(() => 0));
          const watches = waits.map(() => client.watch({ topic: "none", signal }).next());
          const state = async () => (await fetch(`${LOCK}/v1/locks/signal`)).json();
          while ((await state()).waiting < 20);
          assert.equal(getEventListeners(signal, "abort").length, 1);
          stop.abort();
          await Promise.all([...waits, ...watches]);
          assert.equal((await state()).waiting, 0);
        });
    """,
    "close after an earlier watch": """
        const client = new Client(COUNTER), { slot } = await client.counter("later").read();
        await client.counter("later").incr();
        for await (const _ of client.watch({ topic: "later", after: slot })) break;
        const events = client.watch({ topic: "later", after: slot });
        await events.next();
        await Promise.all([assert.rejects(events.next(), /closed/), client.close()]);
    """,
    "the end of a block closes its client": """
        const client = new Client(STAND_IN);
        {
            await using inner = client;
            await inner.command(null);
        }
        await assert.rejects(client.command(null), /closed/);
    """,
    "the fast parser": """
        const parse = JSON.parse;
        JSON.parse = (text, reviver) => (reviver ? assert.fail() : parse(text));
        const { answer, slot } = await new Client(STAND_IN).read(null);
        assert.deepEqual([answer, slot], [":12345678901234567890", Number.MAX_SAFE_INTEGER]);
    """,
    "no token in a log": """
        import { inspect } from "node:util";
        const client = new Client(STAND_IN, { token: "hunter2" });
        await client.command(null);
        assert.doesNotMatch(inspect(client, { depth: Infinity }), /hunter2/);
    """,
    "no variable turns the check of certificates off": """
        import { execSync } from "node:child_process";
        import { createServer } from "node:https";
        import { once } from "node:events";
        const make = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=other -keyout -";
        const pem = execSync(make, { stdio: "pipe" });
        const server = createServer({ key: pem, cert: pem }, assert.fail).listen(0, "127.0.0.1");
        await once(server, "listening");
        process.removeAllListeners("warning");
        process.env.NODE_TLS_REJECT_UNAUTHORIZED = "0";
        const url = `https://127.0.0.1:${server.address().port}`;
        const client = new Client(url, { token: "hunter2", timeoutMs: 2000 });
        await assert.rejects(client.command(null), { name: "Unavailable" });
        server.close();
    """,
    "licences": """
        import { readFileSync } from "node:fs";
        assert.match(readFileSync("node_modules/paxos-client/dist/LICENSE-MIT", "utf8"), /free/);
    """,
}


def check_program(place, language, name):
    answer = {"answer": ":12345678901234567890", "slot": 2**53 - 1}
    if language == "python":
        patches = "from gevent import monkey; monkey.patch_all()" if "gevent" in name else ""
        # Python 3.12 warns about each fork of a process with threads.
        line = [place.python, "-W", "ignore::DeprecationWarning", "-c",
                patches + PYTHON_BEGINNING + textwrap.dedent(PYTHON[name])]
    else:
        line = ["node", "--input-type=module", "--eval", NODE_BEGINNING + NODE[name]]
    with StandIn(lambda got: got.answer(200, answer | {"reply": got.body.decode()})) as node:
        variables = {"PATH": os.environ["PATH"], "STAND_IN": node.url,
                     "COUNTER": f"http://{place.counter.http[1]}",
                     "LOCK": f"http://{place.lock.http[1]}",
                     "CREDENTIAL": (place.counter.folder / "client/credential").read_text()}
        done = subprocess.run(line, env=variables, cwd=place.project, capture_output=True,
                              text=True, timeout=PATIENCE)
    require((done.returncode, done.stderr) == (0, ""), f"{language}, {name}: {done.stderr}")


def check_commonjs(place):
    (place.project / "old.cts").write_text(
        'import { Client } from "paxos-client";\nvoid new Client("http://127.0.0.1:1").close();\n')
    tools = "../source/node_modules"
    shell(f"""for module in commonjs node16; do
                  {tools}/.bin/tsc --strict --skipLibCheck --types node --module $module \\
                      --typeRoots {tools}/@types old.cts
              done
              node old.cjs""", place.project)


PROGRAMS = [*(("python", name) for name in PYTHON), *(("node", name) for name in NODE)]
