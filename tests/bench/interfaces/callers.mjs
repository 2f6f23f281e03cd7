// The callers of `run` in TypeScript. usage: callers.mjs URL PLAN

import assert from "node:assert";
import process from "node:process";

import { Client } from "paxos-client";

const plan = JSON.parse(process.argv[3]);
const client = new Client(process.argv[2]);
const now = () => performance.now() / 1000;

async function countCalls(first, begin) {
  const value = "v".repeat(plan.bytes);
  let count = 0;
  for (let number = first; ; number += plan.callers) {
    const key = `${plan.bytes}-${number % plan.keys}`;
    if (plan.method === "get") assert((await client.fetch("get", { key })).answer === value);
    else await client.send(plan.method, { key, value });
    const ended = now();
    if (ended > begin + plan.seconds) return count;
    if (ended > begin) count += 1;
  }
}

async function callRate() {
  const begin = now() + plan.warm_up;
  const callers = Array.from({ length: plan.callers }, (_, first) => countCalls(first, begin));
  return (await Promise.all(callers)).reduce((sum, count) => sum + count) / plan.seconds;
}

async function eventRate() {
  const began = now();
  let count = 0;
  for await (const change of client.watch({ topic: "news", after: plan.after })) {
    assert(change.event);
    count += 1;
    if (count === plan.events) return count / (now() - began);
  }
}

console.log(await (plan.events ? eventRate() : callRate()));
await client.close();
