// Lets the scenarios call the TypeScript client. Each line of stdin is a request, and runs at once.
// Its arguments and options have the names and units of the Python client.

import { lookup } from "node:dns/promises";
import { appendFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "paxos-client";

const clients = new Map();
let lastLock;

const ofProcess = {
  is_last_lock_lost() {
    const wasAborted = lastLock.signal.aborted;
    try {
      lastLock.check();
      return false;
    } catch {
      return wasAborted;
    }
  },
  async fill_pools(pipe) {
    // Earlier lookups get their threads first.
    await lookup("localhost");
    for (let thread = 0; thread < 40; thread++) void readFile(pipe);
  },
  move_date(seconds) {
    const now = Date.now;
    Date.now = () => now() + seconds * 1000;
  },
};

function send(fields) {
  const digits = (_, value) => (typeof value === "bigint" ? JSON.rawJSON(value) : value);
  process.stdout.write(`${JSON.stringify(fields, digits)}\n`);
}

function optionsOf({ timeout, ttl, wait, if_value, allow_plain_token, ...others }) {
  const milliseconds = (seconds) => (seconds === undefined ? undefined : seconds * 1000);
  const times = { timeoutMs: timeout, ttlMs: ttl, waitMs: wait };
  const converted = Object.entries(times).map(([name, seconds]) => [name, milliseconds(seconds)]);
  const renamed = { ifValue: if_value, allowPlainToken: allow_plain_token };
  return { ...others, ...Object.fromEntries(converted), ...renamed };
}

async function run(request) {
  const options = optionsOf(request.options);
  if (request.method === "connect") {
    clients.set(request.client, new Client(request.arguments[0], options));
    return null;
  }
  if (request.method in ofProcess) {
    return (await ofProcess[request.method](...request.arguments)) ?? null;
  }
  const client = clients.get(request.client);
  const target = request.of ? client[request.of[0]](request.of[1]) : client;
  const work = async (lock) => {
    const { token, signal } = (lastLock = lock);
    appendFileSync(request.log, `enter ${token}\n`);
    try {
      return await sleep(request.seconds * 1000, token, { signal });
    } finally {
      appendFileSync(request.log, `leave ${token}\n`);
    }
  };
  const further = request.method === "lock" ? [work] : [];
  // The options come after the optional arguments of a method.
  if (["send", "fetch"].includes(request.method)) request.arguments.length = 2;
  const result = target[request.method](...request.arguments, ...further, options);
  if (result[Symbol.asyncIterator]) {
    for await (const item of result) send({ id: request.id, item });
  }
  return (await result) ?? null;
}

for await (const line of createInterface({ input: process.stdin })) {
  const exact = (_, value, { source }) => (/^\d{16,}$/.test(source) ? BigInt(source) : value);
  const request = JSON.parse(line, exact);
  run(request).then(
    (result) => send({ id: request.id, result }),
    ({ name, message, key, status, code, detail }) =>
      send({ id: request.id, error: name, text: message, key, status, code, detail }),
  );
}
process.exit();
