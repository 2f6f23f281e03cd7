/** A flag for which one task can wait. */
export class Wakeup {
  #isSet = false;
  #wake?: () => void;
  #timer?: NodeJS.Timeout;

  set(): void {
    const wake = this.#wake;
    this.#wake = undefined;
    this.#isSet = !wake;
    clearTimeout(this.#timer);
    wake?.();
  }

  /** Waits until the flag is set, for at most this long, and clears it. */
  wait(milliseconds: number): Promise<void> {
    return new Promise((wake) => {
      this.#wake = wake;
      if (this.#isSet) return this.set();
      // Node.js keeps a list for each duration, and a longer timer would fire at once.
      const whole = Math.min(Math.max(Math.round(milliseconds), 0), 2 ** 31 - 1);
      this.#timer = setTimeout(() => this.set(), whole);
    });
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
    let next = this.#first;
    while (next && !next.wake) next = next.next;
    this.#first = next?.next;
    if (next) {
      next.hasCome = true;
      next.next = undefined;
      next.wake?.();
    } else {
      this.free += 1;
    }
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
