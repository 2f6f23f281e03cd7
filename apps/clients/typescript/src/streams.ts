import { setTimeout as sleep } from "node:timers/promises";

import { type EventSourceMessage, createParser } from "eventsource-parser";

import { PAUSE_MAX_MS } from "./calls.js";
import { Rejected } from "./errors.js";
import { type Nodes, type Parameters, outcomeOf, target, withParameters } from "./nodes.js";
import { type Lagged, decode } from "./values.js";

/** After this time, a silent node counts as failed. A node sends something every 2 s. */
const SILENCE_MAX_MS = 5000;

const LASTING_STATUSES = [400, 401, 403, 404, 409];

/**
 * Follows a stream of server-sent events from one node to the next. Yields the JSON of each event
 * once, or `Lagged` for one that no node can deliver. The signal ends it without an error.
 */
export async function* follow<T>(
  nodes: Nodes,
  path: string,
  parameters: Parameters,
  signal?: AbortSignal,
): AsyncGenerator<{ type: "data"; body: T } | Lagged> {
  const urls = nodes.inOrder();
  const headers = { ...nodes.headers };
  let failures = 0;
  for (let turn = 0; !signal?.aborted; turn++) {
    nodes.checkIsOpen();
    let reason = "the stream has ended";
    try {
      const response = await nodes.agent.request({
        ...target(urls[turn % urls.length] as string, withParameters(path, parameters)),
        method: "GET",
        headers,
        signal,
        headersTimeout: SILENCE_MAX_MS,
        bodyTimeout: SILENCE_MAX_MS,
      });
      if (response.statusCode !== 200) {
        const failure = outcomeOf(response.statusCode, await response.body.text());
        if (failure.kind !== "answer" && LASTING_STATUSES.includes(failure.status)) {
          throw new Rejected(failure.text, failure.status, failure.code);
        }
        throw new Error(failure.kind === "answer" ? reason : failure.text);
      }
      // The numbers of messages mean nothing in another cluster.
      if ("follow" in parameters) headers["cluster-id"] = String(response.headers["cluster-id"]);
      let count = 0;
      for await (const { id, event, data } of eventsOf(response.body)) {
        if (id) headers["last-event-id"] = id;
        if (event === "error") {
          reason = (decode(data) as { error: string }).error;
          if (id) yield { type: "lagged", reason };
          break;
        }
        // A node that cannot serve may still begin the stream.
        if (++count > 1) failures = 0;
        if (data.trim() !== "") yield itemOf<T>(data);
      }
    } catch (error) {
      if (error instanceof Rejected) throw error;
      reason = String(error);
    }
    failures += 1;
    if (failures === 2 * urls.length) {
      process.emitWarning(`a watch keeps changing its node: ${JSON.stringify(reason)}`);
    }
    if (failures >= urls.length) await sleep(PAUSE_MAX_MS, null, { signal }).catch(() => null);
  }
}

function itemOf<T>(json: string): { type: "data"; body: T } | Lagged {
  try {
    return { type: "data", body: decode(json) as T };
  } catch (error) {
    return { type: "lagged", reason: `an event cannot be decoded: ${String(error)}` };
  }
}

async function* eventsOf(body: AsyncIterable<Uint8Array>): AsyncGenerator<EventSourceMessage> {
  const events: EventSourceMessage[] = [];
  const parser = createParser({ onEvent: (event) => events.push(event) });
  const decoder = new TextDecoder();
  let isAtLineStart = true;
  for await (const chunk of body) {
    for (const part of decoder.decode(chunk, { stream: true }).split(/(?<=\n)/)) {
      // The library skips an event without data, but its id is the position of a quiet stream.
      parser.feed(isAtLineStart && part === "\n" ? "data:\n\n" : part);
      isAtLineStart = part.endsWith("\n");
    }
    yield* events.splice(0);
  }
}
