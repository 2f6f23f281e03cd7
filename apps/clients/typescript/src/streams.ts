import { PAUSE_MAX_MS } from "./calls.js";
import type { Connection } from "./connection.js";
import { Rejected } from "./errors.js";
import { type Block, EventParser } from "./events.js";
import { type Failure, failureOf, outcomeOf } from "./failures.js";
import type { Address, Nodes } from "./nodes.js";
import type { Response } from "./responses.js";
import { type Lagged, decode } from "./values.js";
import { Wakeup, onAbort } from "./waits.js";

/** After this time, a silent node counts as failed. A node sends something every 2 s. */
const SILENCE_MAX_MS = 5000;

/** With more unread characters than this, the node has to wait for the program. */
const UNREAD_MAX = 65_536;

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
  const { addresses } = nodes;
  const interrupted = new Wakeup();
  let stream: Stream | undefined;
  let cluster: string | undefined;
  let lastId: string | undefined;
  const interrupt = (): void => {
    stream?.close();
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
    for (let turn = addresses.indexOf(nodes.preferred); !isOver(); turn++) {
      const address = addresses[turn % addresses.length] as Address;
      const resume = headerLine("cluster-id", cluster) + headerLine("last-event-id", lastId);
      const request = `${address.head("GET", path)}${resume}\r\n`;
      stream = new Stream(nodes.newConnection(address), request);
      let count = 0;
      reading: for (let blocks; (blocks = await stream.nextBlocks()); ) {
        // The numbers of messages mean nothing in another cluster. The ids of `/v1/events` name
        // their cluster, and continue there with `Lagged`.
        if (count === 0 && path.includes("?follow")) cluster = stream.cluster() ?? cluster;
        for (const { id, event, data } of blocks) {
          if (isOver()) return;
          if (id) lastId = id;
          if (event === "error") {
            stream.failure = { kind: "died", text: reasonOf(data), status: 0 };
            if (id) yield { type: "lagged", reason: stream.failure.text };
            break reading;
          }
          // A node that cannot serve may still begin the stream.
          if (++count > 1) failures = 0;
          if (data) yield decoded(data, itemOf);
        }
      }
      const { failure } = stream;
      stream.close();
      if (isOver()) return;
      denials = failure.kind === "denied" ? denials + 1 : 0;
      const isLasting = failure.kind === "final" && LASTING_STATUSES.includes(failure.status);
      if (isLasting || denials === addresses.length) {
        throw new Rejected(failure.text, failure.status, failure.code, failure.detail);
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
    stream?.close();
  }
}

/** The events of one node. */
class Stream {
  /** Why there are no further events. */
  failure: Failure = { kind: "died", text: "the stream has ended", status: 0 };
  readonly #parser = new EventParser();
  readonly #wakeup = new Wakeup();
  #response?: Response;
  #hasEnded = false;

  constructor(
    private readonly connection: Connection,
    request: string,
  ) {
    connection.send(request, (response, error) => {
      this.#response = response;
      const isStream = response.status === 200;
      if (error) this.failure = failureOf(error, true);
      else if (response.isComplete && !isStream) this.failure = outcomeOf(response, "") as Failure;
      const isLong = response.text.length > UNREAD_MAX;
      if (error || response.isComplete) this.#hasEnded = true;
      else if (isLong && isStream) connection.pause();
      else if (isLong) connection.close(new Error(`status ${response.status} with a long text`));
      this.#wakeup.set();
    });
  }

  cluster(): string | undefined {
    return this.#response?.header("cluster-id");
  }

  /** Returns the events that have arrived, or nothing after the last one. */
  async nextBlocks(): Promise<Block[] | undefined> {
    for (;;) {
      if (this.#response?.status === 200 && this.#response.text !== "") {
        const blocks = this.#parser.read(this.#response.text);
        this.#response.text = "";
        this.connection.resume();
        return blocks;
      }
      if (this.#hasEnded) return undefined;
      if (!(await this.#wakeup.wait(SILENCE_MAX_MS))) {
        this.connection.close(new Error("no answer in time"));
      }
    }
  }

  close(): void {
    this.#hasEnded = true;
    this.connection.close();
    this.#wakeup.set();
  }
}

/** The value comes from a server, and must not add a line to the request. */
function headerLine(name: string, value?: string): string {
  return value ? `${name}: ${value.replace(/[^ -~]/g, "?")}\r\n` : "";
}

function reasonOf(json = ""): string {
  try {
    return String((decode(json) as { error: unknown }).error);
  } catch {
    return "the node has ended the stream with an error";
  }
}

function decoded<Body, Item>(json: string, itemOf: (body: Body) => Item): Item | Lagged {
  try {
    return itemOf(decode(json) as Body);
  } catch (error) {
    return { type: "lagged", reason: `an event cannot be decoded: ${String(error)}` };
  }
}
