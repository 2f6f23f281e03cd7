import type { Tick } from "./alarms.js";
import { Attempt } from "./attempt.js";
import { OutcomeUnknown, PaxosError, Rejected, Suspected, Unavailable } from "./errors.js";
import { type Answer, type Failure, isUnreachable } from "./failures.js";
import type { Address, Nodes, Request } from "./nodes.js";
import { type Turn, onAbort } from "./waits.js";

/** After this time, a request gets a further attempt. The earlier one stays open. */
export const PATIENCE_MS = 1000;

/** The pause between two attempts, after each node has failed. */
const PAUSE_MIN_MS = 20;
export const PAUSE_MAX_MS = 500;

const DEATHS_MAX = 2;

/** One address can stand for several nodes, as that of a proxy does. */
const OPEN_PER_ADDRESS_MAX = 3;

/** A command is not repeated within this part of its timeout, if that is less than the patience. */
const LAST_PART = 0.25;

/**
 * Sends one request to the nodes until it has an answer, and decides what its failure means. Each
 * event calls `#step`, which costs far less than a loop with a promise and a timer for each wait.
 */
export class Call<T> {
  isKeyReused = false;
  /** The address of the newest attempt. */
  #latest?: Address;
  #open: Attempt[] = [];
  #failures?: Map<Address, { notBefore: number; failure: Failure }>;
  #attempts = 0;
  #deaths = 0;
  /** The attempts whose node has died, or may still die with the request. */
  #lost = 0;
  #mayHaveRun = false;
  #turn?: Turn;
  #signal?: AbortSignal;
  #nextAt = 0;
  #deadline = 0;
  #timeout = 0;
  /** When the first attempt began. */
  #began = 0;
  /** A call always has an alarm, so that `close` can reach it. */
  #alarm?: Tick;
  #alarmPlace = 0;
  /** It is missing once the call has ended. */
  #onEvent?: () => void;

  constructor(
    private readonly nodes: Nodes,
    private readonly request: Request,
    private readonly patience = PATIENCE_MS,
  ) {}

  /** Returns the JSON of the answer. The signal ends the call as its deadline does. */
  run(timeout: number, signal?: AbortSignal): Promise<T> {
    this.#signal = signal;
    this.#deadline = performance.now() + timeout;
    this.#timeout = timeout;
    return new Promise((resolve, reject: (error: Error) => void) => {
      const onEvent = (): void => {
        if (!this.#onEvent) return;
        try {
          const answer = this.#step(onEvent);
          if (!answer) return;
          resolve(answer.body as T);
        } catch (error) {
          reject(error as Error);
        }
        forgetSignal();
        this.#end();
      };
      const forgetSignal = onAbort(signal, onEvent);
      if (!this.request.isUrgent) this.#turn = this.nodes.turns.ask(onEvent);
      this.#onEvent = onEvent;
      onEvent();
    });
  }

  /** Returns the answer once there is one, and throws if the call has failed. */
  #step(onEvent: () => void): Answer | undefined {
    for (const { address, outcome } of this.#open) {
      if (outcome?.kind !== "answer") continue;
      this.nodes.preferred = address;
      return outcome;
    }
    const now = performance.now();
    for (const attempt of this.#open) {
      if (!attempt.outcome || attempt.outcome.kind === "answer") continue;
      this.#onFailure(attempt, attempt.outcome, now);
      this.#nextAt = Math.min(this.#nextAt, now + this.#pause());
    }
    this.#endIfUnrecognized(now);
    if (!(now < this.#deadline) || this.#signal?.aborted || this.#isClosed()) this.#giveUp();
    if (this.#turn && !this.#turn.hasCome) {
      // The same alarm usually serves the first attempt too.
      this.#wakeAt(now + this.patience, onEvent);
    } else {
      if (now >= this.#nextAt) this.#nextAt = this.#beginIfPossible(now, onEvent);
      this.#wakeAt(this.#nextAt, onEvent);
    }
    return undefined;
  }

  /** Throws once each node is unreachable or does not know the call. */
  #endIfUnrecognized(now: number): void {
    if (!this.#failures || this.#open.some((attempt) => attempt.isSent)) return;
    const { addresses } = this.nodes;
    const unrecognized = [...this.#failures]
      .map(([{ url }, { failure }]) => ({ url, failure }))
      .filter(({ failure }) => failure.kind === "unrecognized");
    // A node that only lacks an argument (400) says more than one that lacks the method (404).
    const [best] = unrecognized.toSorted((one, other) => one.failure.status - other.failure.status);
    if (!best) return;
    if (unrecognized.length === addresses.length) throw this.#errorOf(best.url, best.failure);
    // Only a node that knows the call can report the outcome of an earlier attempt, so the call
    // then waits for such a node. Otherwise a typing error must not cost the whole timeout.
    const unreachable = addresses.filter((address) => this.#isUnreachable(address, now)).length;
    if (unrecognized.length + unreachable === addresses.length && !this.#mayHaveRun) this.#giveUp();
  }

  /** A node also counts if the client could not send it the request within the patience. */
  #isUnreachable(address: Address, now: number): boolean {
    const failed = this.#failures?.get(address);
    if (failed) return isUnreachable(failed.failure);
    const oldest = this.#open.find((attempt) => attempt.address === address);
    return oldest !== undefined && oldest.began + this.patience <= now;
  }

  #wakeAt(wanted: number, onEvent: () => void): void {
    const time = Math.min(wanted, this.#deadline);
    if (this.#alarm && !this.#alarm.hasPassed && this.#alarm.time <= time) return;
    this.#alarm?.remove(this.#alarmPlace);
    this.#alarm = this.nodes.alarms.at(time);
    this.#alarmPlace = this.#alarm.add(onEvent);
  }

  #giveUp(): never {
    if (this.request.key !== undefined && this.#isOutcomeOpen()) {
      throw new OutcomeUnknown(this.#allReasons(), this.request.key);
    }
    this.nodes.checkIsOpen();
    this.#signal?.throwIfAborted();
    throw new Unavailable(this.#allReasons());
  }

  #end(): void {
    this.#onEvent = undefined;
    this.#alarm?.remove(this.#alarmPlace);
    for (const attempt of this.#open) attempt.stop();
    if (!this.#turn) return;
    if (this.#latest) this.nodes.turnMs = performance.now() - this.#began;
    this.nodes.turns.end(this.#turn);
  }

  #isClosed(): boolean {
    return this.nodes.isClosed && !this.request.outlivesClient;
  }

  /** Returns when to try that again. */
  #beginIfPossible(now: number, onEnd: () => void): number {
    if (!this.#latest) {
      if (this.#isTooLateToBegin(now)) this.#giveUp();
      this.#began = now;
      this.#begin(this.nodes.preferred, now, onEnd);
      return now + this.patience;
    }
    let nextAt = now + this.patience;
    for (const address of this.nodes.after(this.#latest)) {
      const failed = this.#failures?.get(address);
      if (!this.#hasRoomAt(address) || (failed && this.#isTooLateToRepeat(now))) continue;
      const newest = this.#open.filter((attempt) => attempt.address === address).at(-1);
      const notBefore = Math.max(failed?.notBefore ?? 0, newest ? newest.began + this.patience : 0);
      if (notBefore <= now) {
        this.#begin(address, now, onEnd);
        return now + this.patience;
      }
      nextAt = Math.min(nextAt, notBefore);
    }
    return nextAt;
  }

  /**
   * Under lasting overload, each turn comes just before the deadline of its call. If those calls
   * were sent, none would succeed, and all outcomes would be unknown.
   */
  #isTooLateToBegin(now: number): boolean {
    return this.#deadline - now < Math.min(2 * this.nodes.turnMs, this.#timeout / 2);
  }

  /** The deadline would cut the attempt off, and turn a certain "no effect" into "unknown". */
  #isTooLateToRepeat(now: number): boolean {
    const isLate = this.#deadline - now < Math.min(this.#timeout * LAST_PART, this.patience);
    return isLate && this.request.key !== undefined && !this.#isOutcomeOpen();
  }

  #hasRoomAt(address: Address): boolean {
    const openThere = this.#open.filter((attempt) => attempt.address === address).length;
    if (!this.request.isQuery) return openThere < OPEN_PER_ADDRESS_MAX;
    // A silent node may still die with the query. The second place is for another address, if
    // there is one.
    const isOnlyAddress = this.nodes.addresses.length === 1;
    return this.#lost + this.#open.length < DEATHS_MAX && (isOnlyAddress || openThere === 0);
  }

  #begin(address: Address, now: number, onEnd: () => void): void {
    this.#latest = address;
    this.#attempts += 1;
    // Whatever has silenced one connection may have silenced the idle ones too.
    const connection =
      this.#open.length === 0
        ? this.nodes.connection(address, now)
        : this.nodes.newConnection(address);
    const attempt = new Attempt(this.nodes, address, connection, now, onEnd);
    // After one outage, a connection to another node can be dead too, and would count twice. A
    // node that cannot be reached must not keep its place among the attempts of a query.
    const mustProbe = this.request.isQuery && this.#lost + this.#open.length > 0;
    this.#open.push(attempt);
    if (mustProbe) attempt.sendAfterProbe(this.request, this.patience * this.#attempts);
    else attempt.send(this.request);
  }

  #pause(): number {
    const rounds = Math.floor(this.#attempts / this.nodes.addresses.length);
    return rounds === 0 ? 0 : Math.min(PAUSE_MIN_MS * 2 ** rounds, PAUSE_MAX_MS);
  }

  #onFailure(attempt: Attempt, failure: Failure, now: number): void {
    const { kind, retryAfterMs = 0 } = failure;
    attempt.stop();
    this.#open = this.#open.filter((other) => other !== attempt);
    // A longer pause could cost the lock.
    const pause = Math.min(retryAfterMs, this.request.isUrgent ? this.patience : Infinity);
    this.#failures ??= new Map();
    this.#failures.set(attempt.address, { notBefore: now + pause, failure });
    // All nodes share the cluster's version. A further attempt could only lose its answer, and
    // leave the outcome unknown.
    if (failure.code === "too_new") {
      // An earlier attempt may wait at another node until the cluster has that version.
      const { key } = this.request;
      if (key !== undefined && this.#hasOpenAttempt()) throw new OutcomeUnknown(failure.text, key);
      throw new Unavailable(failure.text, failure.code);
    }
    const denies = (address: Address): boolean =>
      this.#failures?.get(address)?.failure.kind === "denied";
    if (kind === "final" || this.nodes.addresses.every(denies)) {
      this.isKeyReused = failure.code === "key_reused";
      throw this.#errorOf(attempt.address.url, failure);
    }
    if (!["unsent", "denied", "unrecognized"].includes(kind)) this.#mayHaveRun = true;
    if (kind === "died") this.#deaths += 1;
    if (kind === "died" || kind === "silent") this.#lost += 1;
    if (this.request.isQuery && this.#lost >= DEATHS_MAX) {
      if (this.#deaths < DEATHS_MAX) throw new Unavailable(this.#allReasons());
      throw new Suspected(`two nodes have died with this query: ${this.#allReasons()}`);
    }
  }

  #errorOf(url: string, { kind, text, status, code, detail }: Failure): PaxosError {
    if (code === "suspected") return new Suspected(text);
    // The service has answered for this key, so each other attempt gets the same error.
    if (code === "refused") return new Rejected(text, status, code, detail);
    const isUnchecked = code === "outcome_unknown" || kind === "unrecognized";
    const hasLookedUpKey = !isUnchecked && [400, 403, 409].includes(status);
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
    const texts = new Map(this.#open.map(({ address }) => [address, "no answer in time"]));
    this.#failures?.forEach(({ failure }, address) => texts.set(address, failure.text));
    const reasons = [...texts].map(([{ url }, text]) => `${url}: ${text}`);
    return reasons.join("; ") || "the call has ended before its turn";
  }
}
