// Lets the scenarios call the TypeScript client. Each line of stdin is a request, and runs at once.
// Its arguments and options have the names and units of the Python client.

import { appendFileSync } from "node:fs";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { parse, stringify } from "lossless-json";
import { Client } from "paxos-client";

const clients = new Map();

function send(fields) {
  process.stdout.write(`${stringify(fields)}\n`);
}

function optionsOf({ timeout, ttl, wait, if_value, ...others }) {
  const milliseconds = (seconds) => (seconds === undefined ? undefined : seconds * 1000);
  const times = { timeoutMs: timeout, ttlMs: ttl, waitMs: wait };
  const converted = Object.entries(times).map(([name, seconds]) => [name, milliseconds(seconds)]);
  return { ...others, ...Object.fromEntries(converted), ifValue: if_value };
}

async function run(request) {
  const options = optionsOf(request.options);
  if (request.method === "connect") {
    clients.set(request.client, new Client(request.arguments[0], options));
    return null;
  }
  const client = clients.get(request.client);
  const target = request.of ? client[request.of[0]](request.of[1]) : client;
  const work = async ({ token, signal }) => {
    appendFileSync(request.log, `enter ${token}\n`);
    try {
      return await sleep(request.seconds * 1000, token, { signal });
    } finally {
      appendFileSync(request.log, `leave ${token}\n`);
    }
  };
  const further = request.method === "lock" ? [work] : [];
  const result = target[request.method](...request.arguments, ...further, options);
  if (result[Symbol.asyncIterator]) {
    for await (const item of result) send({ id: request.id, item });
  }
  return (await result) ?? null;
}

for await (const line of createInterface({ input: process.stdin })) {
  const request = parse(line, null, (text) => (/^\d{16,}$/.test(text) ? BigInt : Number)(text));
  run(request).then(
    (result) => send({ id: request.id, result }),
    ({ name, message, key }) => send({ id: request.id, error: name, text: message, key }),
  );
}
process.exit();
