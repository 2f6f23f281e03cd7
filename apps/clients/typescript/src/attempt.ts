import type { Connection } from "./connection.js";
import { type Outcome, failureOf, outcomeOf } from "./failures.js";
import { type Address, type Nodes, type Request, namesMethod } from "./nodes.js";

/** One request on one connection. */
export class Attempt {
  outcome?: Outcome;
  #isProbing = false;
  #probeTimer?: NodeJS.Timeout;

  constructor(
    private readonly nodes: Nodes,
    readonly address: Address,
    private connection: Connection,
    readonly began: number,
    private readonly onEnd: () => void,
  ) {}

  /** Whether the node may have received the request. */
  get isSent(): boolean {
    return !this.#isProbing && this.connection.hasSent;
  }

  send({ method, path, body, key, field }: Request): void {
    let text = this.address.head(method, path);
    if (key !== undefined) text += `idempotency-key: ${key}\r\n`;
    if (body !== undefined) {
      text += `content-type: application/json\r\ncontent-length: ${Buffer.byteLength(body)}\r\n`;
    }
    this.connection.send(`${text}\r\n${body ?? ""}`, (response, error) => {
      if (error) this.#end(failureOf(error, this.isSent));
      else if (response.isComplete) this.#end(outcomeOf(response, field, namesMethod(path)));
    });
  }

  /** Sends the request only if the node answers a probe in time. */
  sendAfterProbe(request: Request, milliseconds: number): void {
    const giveUp = (): void => this.connection.close(new Error("no answer in time"));
    this.#isProbing = true;
    this.#probeTimer = setTimeout(giveUp, milliseconds);
    this.connection.send(`${this.address.head("GET", "/livez")}\r\n`, (response, error) => {
      if (error) return this.#end(failureOf(error, false));
      if ([502, 504].includes(response.status)) {
        this.connection.close();
        return this.#end(failureOf(new Error(`status ${response.status} for a probe`), false));
      }
      if (!response.isComplete) return;
      clearTimeout(this.#probeTimer);
      this.#isProbing = false;
      if (!this.connection.isUsable(performance.now())) {
        this.connection = this.nodes.newConnection(this.address);
      }
      this.send(request);
    });
  }

  /** Nothing is sent after this. */
  stop(): void {
    clearTimeout(this.#probeTimer);
    if (this.outcome) this.nodes.keep(this.address, this.connection);
    else this.connection.close();
  }

  #end(outcome: Outcome): void {
    this.outcome = outcome;
    this.onEnd();
  }
}
