import { Attempt } from "./attempt.js";
import { OutcomeUnknown, PaxosError, Rejected, Suspected, Unavailable } from "./errors.js";
import type { Failure } from "./failures.js";
import type { Address, Nodes, Request } from "./nodes.js";
import { Wakeup, onAbort } from "./waits.js";

/** After this time, a request gets a further attempt. The earlier one stays open. */
export const PATIENCE_MS = 1000;

/** The pause between two attempts, after each node has failed. */
const PAUSE_MIN_MS = 20;
export const PAUSE_MAX_MS = 500;

const DEATHS_MAX = 2;

/** One address can stand for several nodes, as that of a proxy does. */
const OPEN_PER_ADDRESS_MAX = 3;

/** Sends one request to the nodes until it has an answer, and decides what its failure means. */
export class Call {
  isKeyReused = false;
  #addresses: Address[] = [];
  #open: Attempt[] = [];
  readonly #tried = new Map<Address, { notBefore: number; failure?: Failure }>();
  readonly #wakeup = new Wakeup();
  readonly #wake = (): void => this.#wakeup.set();
  #attempts = 0;
  #deaths = 0;
  /** The attempts whose node has died, or may still die with the request. */
  #lost = 0;
  #mayHaveRun = false;

  constructor(
    private readonly nodes: Nodes,
    private readonly request: Request,
    private readonly patience = PATIENCE_MS,
  ) {}

  /** Returns the JSON of the answer. The signal ends the call as its deadline does. */
  async run<T>(timeout: number, signal?: AbortSignal): Promise<T> {
    let now = performance.now();
    const deadline = now + timeout;
    const turn = this.request.isUrgent ? undefined : this.nodes.turns.ask(this.#wake);
    const forgetSignal = onAbort(signal, this.#wake);
    this.nodes.onClose.add(this.#wake);
    try {
      let nextAt = 0;
      for (; now < deadline && !signal?.aborted && !this.#isClosed(); now = performance.now()) {
        if (turn && !turn.hasCome) {
          await this.#wakeup.wait(deadline - now);
          continue;
        }
        if (now >= nextAt) nextAt = this.#beginIfPossible(now);
        await this.#wakeup.wait(Math.min(nextAt, deadline) - now);
        for (const { address, outcome } of this.#open) {
          if (outcome?.kind !== "answer") continue;
          this.nodes.preferred = address;
          return outcome.body as T;
        }
        for (const attempt of this.#open) {
          if (!attempt.outcome || attempt.outcome.kind === "answer") continue;
          this.#onFailure(attempt, attempt.outcome);
          nextAt = Math.min(nextAt, performance.now() + this.#pause());
        }
      }
      if (this.request.key !== undefined && this.#isOutcomeOpen()) {
        throw new OutcomeUnknown(this.#allReasons(), this.request.key);
      }
      this.nodes.checkIsOpen();
      signal?.throwIfAborted();
      throw new Unavailable(this.#allReasons());
    } finally {
      forgetSignal();
      this.nodes.onClose.delete(this.#wake);
      for (const attempt of this.#open) attempt.stop();
      if (turn) this.nodes.turns.end(turn);
    }
  }

  #isClosed(): boolean {
    return this.nodes.isClosed && !this.request.outlivesClient;
  }

  /** Returns when to try that again. */
  #beginIfPossible(now: number): number {
    if (this.#attempts === 0) this.#addresses = this.nodes.inOrder();
    let nextAt = now + this.patience;
    for (const address of this.#addresses) {
      if (!this.#hasRoomAt(address)) continue;
      const notBefore = this.#tried.get(address)?.notBefore ?? now;
      if (notBefore <= now) {
        this.#begin(address, now);
        return now + this.patience;
      }
      nextAt = Math.min(nextAt, notBefore);
    }
    return nextAt;
  }

  #hasRoomAt(address: Address): boolean {
    const openThere = this.#open.filter((attempt) => attempt.address === address).length;
    if (!this.request.isQuery) return openThere < OPEN_PER_ADDRESS_MAX;
    // A silent node may still die with the query. The second place is for another address, if
    // there is one.
    const isOnlyAddress = this.#addresses.length === 1;
    return this.#lost + this.#open.length < DEATHS_MAX && (isOnlyAddress || openThere === 0);
  }

  #begin(address: Address, now: number): void {
    this.#addresses = [...this.#addresses.filter((other) => other !== address), address];
    const failure = this.#tried.get(address)?.failure;
    this.#tried.set(address, { notBefore: now + this.patience, failure });
    this.#attempts += 1;
    // Whatever has silenced one connection may have silenced the idle ones too.
    const idle = this.#open.length === 0 ? address.idle.pop() : undefined;
    const connection = idle ?? this.nodes.newConnection(address);
    const attempt = new Attempt(this.nodes, address, connection, this.#wake);
    // After one outage, a connection to another node can be dead too, and would count twice. A
    // node that cannot be reached must not keep its place among the attempts of a query.
    const mustProbe = this.request.isQuery && this.#lost + this.#open.length > 0;
    this.#open.push(attempt);
    if (mustProbe) attempt.sendAfterProbe(this.request, this.patience * this.#attempts);
    else attempt.send(this.request);
  }

  #pause(): number {
    const rounds = Math.floor(this.#attempts / this.#addresses.length);
    return rounds === 0 ? 0 : Math.min(PAUSE_MIN_MS * 2 ** rounds, PAUSE_MAX_MS);
  }

  #onFailure(attempt: Attempt, failure: Failure): void {
    const { kind, retryAfterMs = 0 } = failure;
    attempt.stop();
    this.#open = this.#open.filter((other) => other !== attempt);
    // A longer pause could cost the lock.
    const pause = Math.min(retryAfterMs, this.request.isUrgent ? this.patience : Infinity);
    this.#tried.set(attempt.address, { notBefore: performance.now() + pause, failure });
    const denies = (address: Address): boolean =>
      this.#tried.get(address)?.failure?.kind === "denied";
    if (kind === "final" || this.#addresses.every(denies)) {
      this.isKeyReused = failure.code === "key_reused";
      throw this.#errorOf(attempt.address.url, failure);
    }
    if (kind !== "unsent" && kind !== "denied") this.#mayHaveRun = true;
    if (kind === "died") this.#deaths += 1;
    if (kind === "died" || kind === "silent") this.#lost += 1;
    if (this.request.isQuery && this.#lost >= DEATHS_MAX) {
      if (this.#deaths < DEATHS_MAX) throw new Unavailable(this.#allReasons());
      throw new Suspected(`two nodes have died with this query: ${this.#allReasons()}`);
    }
  }

  #errorOf(url: string, { text, status, code }: Failure): PaxosError {
    if (code === "suspected") return new Suspected(text);
    const hasLookedUpKey = code !== "outcome_unknown" && [400, 403, 409].includes(status);
    // Another node may still run a request that this one cannot read, such as during an upgrade.
    const isOpen = hasLookedUpKey
      ? status === 400 && this.#hasOpenAttempt()
      : this.#isOutcomeOpen();
    if (this.request.key !== undefined && (isOpen || [422, 500].includes(status))) {
      return new OutcomeUnknown(text, this.request.key);
    }
    if (code === "outcome_unknown") {
      // Unlike the node, this client knows that there was no earlier attempt.
      return new Rejected(`${url}: ${text.replace(/; an earlier attempt.*/s, "")}`, status);
    }
    return new Rejected(text, status, code);
  }

  #isOutcomeOpen(): boolean {
    return this.#hasOpenAttempt() || Boolean(this.request.isRepeat);
  }

  #hasOpenAttempt(): boolean {
    return this.#mayHaveRun || this.#open.some((attempt) => attempt.isSent);
  }

  #allReasons(): string {
    if (this.#isClosed()) return "the client is closed";
    const reasons = [...this.#tried].map(
      ([{ url }, { failure }]) => `${url}: ${failure?.text ?? "no answer in time"}`,
    );
    return reasons.join("; ") || "the call has ended before its turn";
  }
}
