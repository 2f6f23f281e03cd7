import { OutcomeUnknown, PaxosError, Rejected, Suspected, Unavailable } from "./errors.js";
import type { Failure, Nodes, Outcome, Request } from "./nodes.js";
import { Wakeup } from "./waits.js";

/** After this time, a further node gets a request. The earlier attempt stays open. */
export const PATIENCE_MS = 1000;

/** The pause between two attempts, after each node has failed. */
const PAUSE_MIN_MS = 20;
export const PAUSE_MAX_MS = 500;

const DEATHS_MAX = 2;

interface Attempt {
  url: string;
  stop: AbortController;
  isSent: boolean;
  outcome?: Outcome;
}

/** Sends one request to the nodes until it has an answer, and decides what its failure means. */
export class Call {
  readonly #idle: string[];
  readonly #open = new Set<Attempt>();
  readonly #reasons = new Map<string, string>();
  readonly #wakeup = new Wakeup();
  #attempts = 0;
  #deaths = 0;
  #mayHaveRun = false;

  constructor(
    private readonly nodes: Nodes,
    private readonly request: Request,
    private readonly patience = PATIENCE_MS,
  ) {
    this.#idle = nodes.inOrder();
  }

  /** Returns the JSON of the answer. The signal ends the call as its deadline does. */
  async run<T>(timeout: number, signal?: AbortSignal): Promise<T> {
    const deadline = performance.now() + timeout;
    const wake = (): void => this.#wakeup.set();
    signal?.addEventListener("abort", wake);
    try {
      let nextAt = 0;
      for (let now = performance.now(); now < deadline; now = performance.now()) {
        if (signal?.aborted || this.nodes.agent.destroyed) break;
        if (now >= nextAt && this.#mayBegin()) {
          this.#begin();
          nextAt = now + this.patience;
        }
        await this.#wakeup.wait((this.#mayBegin() ? Math.min(nextAt, deadline) : deadline) - now);
        for (const { url, outcome } of this.#open) {
          if (outcome?.kind !== "answer") continue;
          this.nodes.preferred = url;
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
      signal?.removeEventListener("abort", wake);
      for (const attempt of this.#open) {
        if (!attempt.outcome) attempt.stop.abort();
      }
    }
  }

  #mayBegin(): boolean {
    // A silent node may still die with the query.
    const atRisk = this.request.isQuery ? this.#deaths + this.#open.size : 0;
    return this.#idle.length > 0 && atRisk < DEATHS_MAX;
  }

  #begin(): void {
    const url = this.#idle.shift() as string;
    // After one outage, a connection to another node can be dead too, and would count twice.
    const mustProbe = Boolean(this.request.isQuery) && this.#deaths + this.#open.size > 0;
    const attempt: Attempt = { url, stop: new AbortController(), isSent: false };
    this.#open.add(attempt);
    this.#attempts += 1;
    if (!this.#reasons.has(url)) this.#reasons.set(url, "no answer in time");
    void this.#send(attempt, mustProbe).then((outcome) => {
      attempt.outcome = outcome;
      this.#wakeup.set();
    });
  }

  async #send(attempt: Attempt, mustProbe: boolean): Promise<Outcome> {
    const { url, stop } = attempt;
    if (mustProbe) {
      // A node that cannot be reached must not keep its place among the attempts of a query.
      const answered = new Wakeup();
      let probe: Outcome | undefined;
      const sent = this.nodes.send(url, { method: "GET", path: "/livez" }, stop.signal, () => {});
      void sent.then((outcome) => {
        probe = outcome;
        answered.set();
      });
      stop.signal.addEventListener("abort", () => answered.set());
      await answered.wait(this.patience * this.#attempts);
      if (!probe || (probe.kind !== "answer" && probe.status === 0)) {
        stop.abort();
        return { kind: "unsent", text: probe?.text ?? "no answer in time", status: 0 };
      }
    }
    return this.nodes.send(url, this.request, stop.signal, () => (attempt.isSent = true));
  }

  #pause(): number {
    const rounds = Math.floor(this.#attempts / this.nodes.urls.length);
    return rounds === 0 ? 0 : Math.min(PAUSE_MIN_MS * 2 ** rounds, PAUSE_MAX_MS);
  }

  #onFailure(attempt: Attempt, failure: Failure): void {
    this.#open.delete(attempt);
    this.#idle.push(attempt.url);
    this.#reasons.set(attempt.url, failure.text);
    if (failure.kind === "final") throw this.#errorOf(attempt.url, failure);
    if (failure.kind !== "unsent") this.#mayHaveRun = true;
    if (failure.kind === "died") this.#deaths += 1;
    if (this.request.isQuery && this.#deaths >= DEATHS_MAX) {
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
    return this.#mayHaveRun || [...this.#open].some((attempt) => attempt.isSent);
  }

  #allReasons(): string {
    return [...this.#reasons].map(([url, reason]) => `${url}: ${reason}`).join("; ");
  }
}
