// Stands in for a node in `benchmark`, with as little work as possible.
// usage: fixed_answers.mjs ADDRESS EVENTS

import { Buffer } from "node:buffer";
import { createServer } from "node:net";
import process from "node:process";

const [host, port] = process.argv[2].split(":");
const SLOT = 1_800_000_000_000_000;
const head = (type, length) =>
  `HTTP/1.1 200 OK\r\n${length}\r\ncontent-type: ${type}\r\ncache-control: no-store\r\n` +
  "date: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n";
const answer = (body) =>
  Buffer.from(head("application/json", `content-length: ${body.length}`) + body);
const reply = answer('{"v":1,"reply":{"Ok":1}}');
const read = answer(`{"v":1,"value":0,"slot":${SLOT}}`);

let text = head("text/event-stream", "transfer-encoding: chunked");
for (let first = 0; first < Number(process.argv[3]); first += 100) {
  let chunk = "";
  for (let event = first; event < first + 100; event++) {
    const slot = SLOT + event;
    chunk += `id: ${slot}-0\ndata: {"v":1,"topic":"watched","slot":${slot},"event":${event}}\n\n`;
  }
  text += `${chunk.length.toString(16)}\r\n${chunk}\r\n`;
}
const stream = Buffer.from(text);

createServer({ noDelay: true }, (socket) => {
  socket.on("error", () => socket.destroy());
  socket.on("data", (data) => {
    if (data.includes("/v1/command")) socket.write(reply);
    else if (data.includes("/v1/events")) socket.write(stream);
    else if (data.includes("/v1/counters")) socket.write(read);
  });
}).listen({ host, port: Number(port), backlog: 4096 }, () => process.stdout.write("ready\n"));
