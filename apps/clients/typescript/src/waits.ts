/** A flag for which one task can wait. */
export class Wakeup {
  #isSet = false;
  #wake?: (isSet: boolean) => void;
  #timer?: NodeJS.Timeout;

  set(): void {
    this.#isSet = true;
    if (this.#wake) this.#endWait();
  }

  /** Waits until the flag is set, for at most this long. Returns the flag, and clears it. */
  wait(milliseconds: number): Promise<boolean> {
    return new Promise((wake) => {
      this.#wake = wake;
      if (this.#isSet) return this.#endWait();
      // Node.js keeps a list for each duration, and a longer timer would fire at once.
      const whole = Math.min(Math.max(Math.round(milliseconds), 0), 2 ** 31 - 1);
      this.#timer = setTimeout(() => this.#endWait(), whole);
    });
  }

  #endWait(): void {
    clearTimeout(this.#timer);
    this.#wake?.(this.#isSet);
    this.#wake = undefined;
    this.#isSet = false;
  }
}

export interface Turn {
  hasCome: boolean;
  /** It is missing once the turn has ended. */
  wake?: () => void;
  next?: Turn;
}

/** Lets a limited number of callers work, in the order of their arrival. */
export class Turns {
  #first?: Turn;
  #last?: Turn;
  #isWaking = false;

  constructor(private free: number) {}

  /** Calls `wake` if the turn comes later. */
  ask(wake: () => void): Turn {
    const turn = { hasCome: this.free > 0, wake };
    if (turn.hasCome) this.free -= 1;
    else if (this.#first && this.#last) this.#last = this.#last.next = turn;
    else this.#first = this.#last = turn;
    return turn;
  }

  /** Also for a turn that has not come. */
  end(turn: Turn): void {
    turn.wake = undefined;
    if (!turn.hasCome) return;
    this.free += 1;
    // A caller can end its turn within `wake`. With a long queue, that must not be a recursion.
    if (this.#isWaking) return;
    this.#isWaking = true;
    for (let next; this.free > 0 && (next = this.#first); ) {
      this.#first = next.next;
      next.next = undefined;
      if (!next.wake) continue;
      this.free -= 1;
      next.hasCome = true;
      next.wake();
    }
    this.#isWaking = false;
  }
}

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `listener` at the abort, unless the returned function was called. A signal gets one real
 * listener, because Node.js warns about more than ten, and searches them at each change.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (!signal) return () => undefined;
  const all = listeners.get(signal) ?? listenTo(signal);
  all.add(listener);
  return () => void all.delete(listener);
}

function listenTo(signal: AbortSignal): Set<() => void> {
  const all = new Set<() => void>();
  listeners.set(signal, all);
  const notify = (): void => all.forEach((listener) => listener());
  signal.addEventListener("abort", notify, { once: true });
  return all;
}

/** The monotonic clock can stand still while the host is suspended, so both clocks count. */
export class Moment {
  readonly #monotonic = performance.now();
  readonly #wall = Date.now();

  /** In milliseconds. */
  age(): number {
    return Math.max(performance.now() - this.#monotonic, Date.now() - this.#wall);
  }
}
