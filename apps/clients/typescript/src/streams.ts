import { type EventSourceMessage, createParser } from "eventsource-parser";
import type { Client as Connection } from "undici";

import { PAUSE_MAX_MS } from "./calls.js";
import { Rejected } from "./errors.js";
import { type Failure, failureOf, outcomeOf } from "./failures.js";
import type { Address, Nodes } from "./nodes.js";
import { type Lagged, decode } from "./values.js";
import { Wakeup, onAbort } from "./waits.js";

/** After this time, a silent node counts as failed. A node sends something every 2 s. */
const SILENCE_MAX_MS = 5000;

const LASTING_STATUSES = [400, 401, 403, 404, 409];

/**
 * Follows a stream of server-sent events from one node to the next. Yields each event once, or
 * `Lagged` for one that no node can deliver. The signal ends it without an error.
 */
export async function* follow<Body, Item>(
  nodes: Nodes,
  path: string,
  itemOf: (body: Body) => Item,
  signal?: AbortSignal,
): AsyncGenerator<Item | Lagged> {
  const addresses = nodes.inOrder();
  const headers = { ...nodes.headers };
  const interrupted = new Wakeup();
  let connection: Connection | undefined;
  const interrupt = (): void => {
    void connection?.destroy();
    interrupted.set();
  };
  const isOver = (): boolean => {
    if (signal?.aborted) return true;
    nodes.checkIsOpen();
    return false;
  };
  const forgetSignal = onAbort(signal, interrupt);
  nodes.onClose.add(interrupt);
  let failures = 0;
  let denials = 0;
  try {
    for (let turn = 0; !isOver(); turn++) {
      const address = addresses[turn % addresses.length] as Address;
      let failure: Failure = { kind: "died", text: "the stream has ended", status: 0 };
      connection = nodes.newConnection(address);
      try {
        const response = await connection.request({
          path: address.prefix + path,
          method: "GET",
          headers,
          headersTimeout: SILENCE_MAX_MS,
          bodyTimeout: SILENCE_MAX_MS,
        });
        if (response.statusCode !== 200) {
          const text = await response.body.text();
          failure = outcomeOf(response.statusCode, response.headers, text, "") as Failure;
        } else {
          // The numbers of messages mean nothing in another cluster. The ids of `/v1/events` name
          // their cluster, and continue there with `Lagged`.
          const cluster = response.headers["cluster-id"];
          if (path.includes("?follow") && cluster) headers["cluster-id"] = String(cluster);
          let count = 0;
          reading: for await (const events of eventsOf(response.body)) {
            for (const { id, event, data } of events) {
              if (isOver()) return;
              if (id) headers["last-event-id"] = id;
              if (event === "error") {
                failure.text = (decode(data) as { error: string }).error;
                if (id) yield { type: "lagged", reason: failure.text };
                break reading;
              }
              // A node that cannot serve may still begin the stream.
              if (++count > 1) failures = 0;
              if (data !== "") yield decoded(data, itemOf);
            }
          }
        }
      } catch (error) {
        failure = failureOf(error, true);
      }
      void connection.destroy();
      if (isOver()) return;
      denials = failure.kind === "denied" ? denials + 1 : 0;
      const isLasting = failure.kind === "final" && LASTING_STATUSES.includes(failure.status);
      if (isLasting || denials === addresses.length) {
        throw new Rejected(failure.text, failure.status, failure.code);
      }
      failures += 1;
      if (failures === 2 * addresses.length) {
        process.emitWarning(`a watch keeps changing its node: ${JSON.stringify(failure.text)}`);
      }
      const pause = Math.max(PAUSE_MAX_MS, failure.retryAfterMs ?? 0);
      if (failures >= addresses.length) await interrupted.wait(pause);
    }
  } finally {
    forgetSignal();
    nodes.onClose.delete(interrupt);
    void connection?.destroy();
  }
}

function decoded<Body, Item>(json: string, itemOf: (body: Body) => Item): Item | Lagged {
  try {
    return itemOf(decode(json) as Body);
  } catch (error) {
    return { type: "lagged", reason: `an event cannot be decoded: ${String(error)}` };
  }
}

async function* eventsOf(body: AsyncIterable<Uint8Array>): AsyncGenerator<EventSourceMessage[]> {
  const events: EventSourceMessage[] = [];
  const parser = createParser({ onEvent: (event) => events.push(event) });
  const decoder = new TextDecoder();
  let isAtLineStart = false;
  for await (const chunk of body) {
    const text = decoder.decode(chunk, { stream: true });
    // The library skips an event without data, but its id is the position of a quiet stream.
    if (isAtLineStart && text.startsWith("\n")) parser.feed("data:\n");
    parser.feed(text.replaceAll("\n\n", "\ndata:\n\n"));
    isAtLineStart = text.endsWith("\n");
    yield events.splice(0);
  }
}
