// The sides of `benchmark` for TypeScript. usage: callers.mjs PLAN

import { randomUUID } from "node:crypto";
import { Agent, get, request } from "node:http";
import { connect } from "node:net";
import process from "node:process";

import { Client } from "paxos-client";
import { Client as Connection } from "undici";

const plan = JSON.parse(process.argv[2]);
const [host, port] = plan.address.split(":");
const url = `http://${plan.address}`;
const COMMAND = { Incr: { name: "hits", by: 1 } };
const headers = () => ({ "content-type": "application/json", "idempotency-key": randomUUID() });
const client = new Client(url, { timeoutMs: 60_000 });
const agent = new Agent({ keepAlive: true, maxFreeSockets: Infinity });

// Each returns the function with which one caller makes a call.
const callers = {
  client: () => () => client.command(COMMAND),
  "raw socket": (sockets) => {
    const socket = connect({ host, port, noDelay: true }).setEncoding("utf8");
    sockets.push(socket);
    let text = "";
    let answer;
    socket.on("data", (data) => {
      text += data;
      if (!text.endsWith("}")) return;
      answer(JSON.parse(text.slice(text.indexOf("\r\n\r\n"))).reply);
      text = "";
    });
    return () => {
      const body = JSON.stringify(COMMAND);
      socket.write(
        `POST /v1/command HTTP/1.1\r\nhost: ${plan.address}\r\ncontent-type: application/json\r\n` +
          `idempotency-key: ${randomUUID()}\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
      );
      return new Promise((resolve) => (answer = resolve));
    };
  },
  "node:http": () => () =>
    new Promise((resolve) => {
      const options = { host, port, agent, method: "POST", path: "/v1/command" };
      request({ ...options, headers: headers() }, (response) => {
        let text = "";
        response.on("data", (data) => (text += data));
        response.on("end", () => resolve(JSON.parse(text).reply));
      }).end(JSON.stringify(COMMAND));
    }),
  // The lowest level of this library, without its pool and its streams.
  "undici's dispatch": (sockets) => {
    const connection = new Connection(url, { headersTimeout: 0, bodyTimeout: 0 });
    sockets.push(connection);
    return () =>
      new Promise((resolve, reject) => {
        let text = "";
        const body = JSON.stringify(COMMAND);
        connection.dispatch(
          { method: "POST", path: "/v1/command", headers: headers(), body },
          {
            onConnect() {},
            onHeaders() {},
            onData: (data) => void (text += data),
            onComplete: () => resolve(JSON.parse(text).reply),
            onError: reject,
          },
        );
      });
  },
};

const watchers = {
  async client(after) {
    let count = 0;
    for await (const { type } of client.watch({ topic: "watched", after })) {
      if (type !== "event") throw new Error("events are missing");
      if (++count === plan.events) break;
    }
  },
  async "node:http"(after) {
    const path = `/v1/events?topic=watched&after=${after}`;
    const response = await new Promise((resolve) => get(url + path, { agent: false }, resolve));
    let count = 0;
    let rest = "";
    for await (const text of response.setEncoding("utf8")) {
      const lines = (rest + text).split("\n");
      rest = lines.pop();
      for (const line of lines) {
        if (line.startsWith("data: ") && JSON.parse(line.slice(6)).topic) count += 1;
      }
      if (count >= plan.events) break;
    }
  },
};

async function measure(load, side, work) {
  const began = performance.now();
  const before = process.cpuUsage();
  const count = await work(began + plan.seconds * 1000);
  const { user, system } = process.cpuUsage(before);
  const rate = (count * 1000) / (performance.now() - began);
  const cost = (user + system) / 1e6 / count;
  if (load) process.stdout.write(`${JSON.stringify({ load, side, rate, cost })}\n`);
}

async function callUntil(calls, end) {
  let count = 0;
  const repeat = async (call) => {
    for (; performance.now() < end; count++) if (!(await call())) throw new Error("a call fails");
  };
  await Promise.all(calls.map(repeat));
  return count;
}

// The first round only warms up the compiler.
for (let round = 0; round <= plan.rounds; round++) {
  for (const count of plan.callers) {
    for (const [side, newCaller] of Object.entries(callers)) {
      const sockets = [];
      const calls = Array.from({ length: count }, () => newCaller(sockets));
      await Promise.all(calls.map((call) => call()));
      await measure(round && `${count} callers`, side, (end) => callUntil(calls, end));
      for (const socket of sockets) socket.destroy();
    }
  }
}
const watched = client.counter("watched");
const { slot } = await watched.read();
await Promise.all(Array.from({ length: plan.events }, () => watched.incr()));
for (let round = 0; round <= plan.rounds; round++) {
  for (const [side, watch] of Object.entries(watchers)) {
    await measure(round && "events", side, () => watch(slot).then(() => plan.events));
  }
}
process.exit();
