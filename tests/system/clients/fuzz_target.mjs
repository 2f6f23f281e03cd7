// The target of `fuzz` for TypeScript, like that for Python. Each line of stdin is an input in hex.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import process from "node:process";
import { createInterface } from "node:readline";

// The package does not export its parsers.
import { EventParser } from "./node_modules/paxos-client/dist/events.js";
import { Response } from "./node_modules/paxos-client/dist/responses.js";
import { Revocations } from "./node_modules/paxos-client/dist/revocations.js";

function events(pieces) {
  const parser = new EventParser();
  return pieces.flatMap((piece) => parser.read(piece.toString("latin1")));
}

function response(pieces) {
  const found = new Response();
  try {
    for (const piece of pieces) found.read(piece, piece.length);
    found.readEnd();
  } catch (error) {
    assert.match(error.message, /no valid HTTP/);
  }
  return found.isComplete && [found.status, found.text, found.keepsConnection];
}

function fuzz(data) {
  const size = data[0] || 1;
  const whole = data.subarray(1);
  const pieces = [];
  for (let start = 0; start < whole.length; start += size) {
    pieces.push(whole.subarray(start, start + size));
  }
  for (const parse of [events, response]) assert.deepEqual(parse(pieces), parse([whole]));
  try {
    new Revocations(`-----BEGIN X509 CRL-----${whole.toString("base64")}`);
  } catch (error) {
    assert.match(error.message, /is damaged/);
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  fuzz(Buffer.from(line, "hex"));
  process.stdout.write("\n");
}
