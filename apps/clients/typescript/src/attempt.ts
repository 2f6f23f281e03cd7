import type { Client as Connection } from "undici";

import { type Headers, type Outcome, failureOf, outcomeOf } from "./failures.js";
import type { Address, Nodes, Request } from "./nodes.js";

/** One request on one connection. */
export class Attempt {
  /** Whether the node may have received the request. */
  isSent = false;
  outcome?: Outcome;

  constructor(
    private readonly nodes: Nodes,
    readonly address: Address,
    private readonly connection: Connection,
    private readonly onEnd: () => void,
  ) {}

  send(request: Request): void {
    this.#dispatch(
      request,
      () => (this.isSent = true),
      (outcome) => this.#end(outcome),
    );
  }

  /** Sends the request only if the node answers a probe in time. */
  sendAfterProbe(request: Request, milliseconds: number): void {
    const timer = setTimeout(
      () => void this.connection.destroy(new Error("no answer in time")),
      milliseconds,
    );
    const onAnswer = (outcome: Outcome): void => {
      clearTimeout(timer);
      if (isAnswered(outcome)) this.send(request);
      else this.#end(outcome);
    };
    const probe: Request = { method: "GET", path: "/livez", field: "status" };
    this.#dispatch(probe, () => undefined, onAnswer);
  }

  /** Nothing is sent after this. */
  stop(): void {
    if (this.outcome && isAnswered(this.outcome)) this.nodes.keep(this.address, this.connection);
    else void this.connection.destroy();
  }

  #end(outcome: Outcome): void {
    this.outcome = outcome;
    this.onEnd();
  }

  #dispatch(request: Request, onStart: () => void, onEnd: (outcome: Outcome) => void): void {
    const { method, body, key, field } = request;
    const headers = { ...this.nodes.headers };
    if (body !== undefined) headers["content-type"] = "application/json";
    if (key !== undefined) headers["idempotency-key"] = key;
    const chunks: Buffer[] = [];
    let status = 0;
    let answerHeaders: Headers = {};
    this.connection.dispatch(
      { path: this.address.prefix + request.path, method, headers, body },
      {
        onRequestStart: onStart,
        onResponseStart(_, statusCode, headers) {
          status = statusCode;
          answerHeaders = headers;
        },
        onResponseData: (_, chunk) => void chunks.push(chunk),
        onResponseEnd() {
          onEnd(outcomeOf(status, answerHeaders, Buffer.concat(chunks).toString(), field));
        },
        onResponseError: (_, error) => onEnd(failureOf(error, this.isSent)),
      },
    );
  }
}

/** Whether the connection works. */
function isAnswered(outcome: Outcome): boolean {
  return outcome.kind === "answer" || (outcome.status !== 0 && outcome.kind !== "denied");
}
