import { setMaxListeners } from "node:events";

import { Call, PATIENCE_MS } from "./calls.js";
import { LockBusy, LockLost, OutcomeUnknown, Rejected, Unavailable } from "./errors.js";
import { newKey } from "./keys.js";
import { type Nodes, type Request, segment } from "./nodes.js";
import { follow } from "./streams.js";
import { type Integer, encode } from "./values.js";
import { Moment, Wakeup, onAbort } from "./waits.js";

/** The part of the ttl between two renewals. */
const RENEW_AFTER = 0.2;

/**
 * The part of the ttl after which a lock counts as lost. The rest is the time of the holder to
 * stop, and covers a drift of the clocks.
 */
const LOST_AFTER = 0.7;

/** The time that a request gets even at the end of a wait. */
const ANSWER_MS = 3000;

/** The time between two looks at the clocks. Timers stand still while the host is suspended. */
const CLOCK_INTERVAL_MS = 500;

export interface LockOptions {
  /** Without a renewal, the cluster grants the lock again after this time. Default: 10,000. */
  ttlMs?: number;
  /** Then the call fails with `LockBusy`, or with `Unavailable` in an outage. Default: none. */
  waitMs?: number;
  /** Whether other shared holders may have the lock too. */
  shared?: boolean;
  /** Ends the wait for the lock. */
  signal?: AbortSignal;
}

/** A lock while its callback runs. After that, it counts as lost. */
export interface HeldLock {
  /** The fencing token. Send it with each write, and let the resource refuse lower ones. */
  readonly token: bigint;
  /** Aborts with `LockLost`, a quarter of the ttl before the cluster can grant the lock again. */
  readonly signal: AbortSignal;
  /** Throws `LockLost` if the work must stop. Unlike the signal, it needs no free event loop. */
  readonly check: () => void;
}

interface Acquired {
  session: Integer;
  token: Integer | null;
}

/** An event of a lock, or its state. */
type Change =
  | { event: { Granted?: { session: Integer } } }
  | { holders: { session: Integer }[]; holding: number };

/** One attempt to hold one lock. */
export class LockSession {
  readonly #path: string;
  readonly #ttl: number;
  readonly #mode: string;
  #id?: Integer;
  /** The key of a request that may have opened a session, until its answer arrives. */
  #key?: string;
  /** When the last successful request began. The cluster counts from a later moment. */
  #renewed = new Moment();

  constructor(
    private readonly nodes: Nodes,
    private readonly name: string,
    private readonly options: LockOptions,
    private readonly timeout: number,
  ) {
    this.#path = `/v1/locks/${segment(name)}`;
    this.#ttl = options.ttlMs ?? 10_000;
    this.#mode = options.shared ? "shared" : "exclusive";
  }

  async hold<T>(work: (lock: HeldLock) => T | Promise<T>): Promise<T> {
    this.nodes.checkIsOpen();
    const endWait = this.nodes.delayClose();
    try {
      const token = await this.#acquire();
      endWait();
      return await this.#guard(token, work);
    } finally {
      const endDeparture = this.nodes.delayClose();
      endWait();
      await this.#close();
      endDeparture();
    }
  }

  async #guard<T>(token: bigint, work: (lock: HeldLock) => T | Promise<T>): Promise<T> {
    const loss = new AbortController();
    const { signal } = loss;
    // The work may give the signal to any number of steps.
    setMaxListeners(0, signal);
    const lose = (): void =>
      loss.abort(new LockLost(`the lock "${this.name}" with the token ${token} is lost`));
    const readClocks = (): void => {
      if (this.#timeLeft() <= 0 || this.nodes.isClosed) lose();
    };
    const check = (): void => {
      readClocks();
      signal.throwIfAborted();
    };
    const timer = setInterval(readClocks, CLOCK_INTERVAL_MS);
    this.#renew(token, signal).then(lose, lose);
    try {
      const result = await work({ token, signal, check });
      check();
      return result;
    } catch (error) {
      // Functions of Node.js wrap the reason of a signal in an error of their own.
      const isAbort = error instanceof Error && error.name === "AbortError";
      throw isAbort && signal.aborted ? signal.reason : error;
    } finally {
      clearInterval(timer);
      // Steps can outlive the callback, and must stop before the next holder begins.
      lose();
    }
  }

  async #acquire(): Promise<bigint> {
    const { waitMs = Infinity, signal } = this.options;
    const deadline = performance.now() + waitMs;
    const changed = new Wakeup();
    const wake = (): void => changed.set();
    const granted = new AbortController();
    let watching: Promise<void> | undefined;
    const forgetSignal = onAbort(signal, wake);
    this.nodes.onClose.add(wake);
    try {
      for (;;) {
        this.#renewed = new Moment();
        // Why the wait fails, unless another client holds the lock.
        let outage: string | undefined;
        let token: Integer | null = null;
        try {
          const left = Math.max(deadline - performance.now(), ANSWER_MS);
          token = await this.#ask(Math.min(left, this.timeout), { signal });
        } catch (error) {
          if (!(error instanceof Unavailable || error instanceof OutcomeUnknown)) throw error;
          outage = error.message;
        }
        signal?.throwIfAborted();
        this.nodes.checkIsOpen();
        if (token !== null) {
          // After a slow answer, too little of the ttl may be left to begin the work.
          if (this.#timeLeft() > (this.#ttl * LOST_AFTER) / 2) return BigInt(token);
          outage = "the answers of the cluster are too slow for this ttl";
          changed.set();
        }
        const left = deadline - performance.now();
        if (left <= 0 && outage) {
          throw new Unavailable(`the lock "${this.name}" was not granted: ${outage}`);
        }
        if (left <= 0) throw new LockBusy(`another client holds the lock "${this.name}"`);
        // The watch only shortens the wait, so its errors do not matter.
        watching ??= this.#watch(changed, granted.signal).catch(() => undefined);
        await changed.wait(Math.min(left, this.#ttl * RENEW_AFTER));
      }
    } finally {
      forgetSignal();
      this.nodes.onClose.delete(wake);
      granted.abort();
    }
  }

  /** Joins the queue, or renews the place in it. Returns the token once there is one. */
  async #ask(
    timeout: number,
    { signal, outlivesClient }: { signal?: AbortSignal; outlivesClient?: boolean },
  ): Promise<Integer | null> {
    const own = this.#id === undefined ? { ttl: this.#ttl / 1000 } : { session: this.#id };
    const body = encode({ wait: true, mode: this.#mode, ...own }, "as given");
    const isRepeat = this.#id !== undefined || this.#key !== undefined;
    const key = isRepeat ? this.#key : newKey();
    this.#key = undefined;
    try {
      const request = { ...this.#post(body), key, isRepeat, isUrgent: isRepeat, outlivesClient };
      const answer = await this.#call(request).run(timeout, signal);
      this.#id = answer.session;
      return answer.token;
    } catch (error) {
      if (error instanceof OutcomeUnknown) this.#key = key;
      // A session can expire during an outage, even before its first answer arrives.
      const mayBeExpired = isRepeat || this.#timeLeft() <= 0;
      if (!(error instanceof Rejected && error.status === 409 && mayBeExpired)) throw error;
      this.#id = undefined;
      return null;
    }
  }

  async #watch(changed: Wakeup, signal: AbortSignal): Promise<void> {
    const path = `${this.#path}?follow=true`;
    const mayBeGranted = (change: Change): boolean => this.#mayBeGranted(change);
    for await (const isReason of follow(this.nodes, path, mayBeGranted, signal)) {
      if (isReason) changed.set();
    }
  }

  #mayBeGranted(change: Change): boolean {
    if (this.#id === undefined) return true;
    if ("event" in change) return change.event.Granted?.session === this.#id;
    // A state lists only the first holders of a shared lock.
    const mayBeUnlisted = this.#mode === "shared" && change.holding > change.holders.length;
    return mayBeUnlisted || change.holders.some(({ session }) => session === this.#id);
  }

  /** Returns or fails at the loss of the lock, or at the signal. */
  async #renew(token: bigint, signal: AbortSignal): Promise<void> {
    // Unlike a renewal of the session, this notices that an administrator has taken the lock.
    const body = encode({ session: this.#id, mode: this.#mode }, "as given");
    const ended = new Wakeup();
    onAbort(signal, () => ended.set());
    while (!signal.aborted) {
      const left = this.#ttl * RENEW_AFTER - this.#renewed.age();
      if (left > 0) {
        await ended.wait(Math.min(left, CLOCK_INTERVAL_MS));
        continue;
      }
      const began = new Moment();
      const call = this.#call({ ...this.#post(body), isUrgent: true });
      const answer = await call.run(this.#timeLeft(), signal);
      if (answer.token === null || BigInt(answer.token) !== token || this.#timeLeft() <= 0) return;
      this.#renewed = began;
    }
  }

  /** If this fails, the session expires. */
  async #close(): Promise<void> {
    const outlivesClient = true;
    if (this.#key !== undefined) await this.#ask(ANSWER_MS, { outlivesClient }).catch(() => null);
    if (this.#id === undefined) return;
    const path = `/v1/sessions/${this.#id}`;
    const request: Request = { method: "DELETE", path, field: "session", isUrgent: true };
    const call = this.#call({ ...request, outlivesClient });
    await call.run(ANSWER_MS).catch(() => null);
  }

  #post(body: string): Request {
    return { method: "POST", path: this.#path, field: "token", body };
  }

  #timeLeft(): number {
    return this.#ttl * LOST_AFTER - this.#renewed.age();
  }

  #call(request: Request): Call<Acquired> {
    return new Call(this.nodes, request, Math.min(PATIENCE_MS, this.#ttl / 10));
  }
}
