/** An alarm can be late by this time. */
const TICK_MS = 10;

/** All alarms of one tick share a timer. A timer for each call would cost far more. */
export class Alarms {
  readonly #ticks = new Map<number, Tick>();

  /** `time` is one of `performance.now`. */
  at(time: number): Tick {
    const number = Math.ceil(time / TICK_MS);
    let tick = this.#ticks.get(number);
    if (!tick) {
      tick = new Tick(number * TICK_MS, () => this.#ticks.delete(number));
      this.#ticks.set(number, tick);
    }
    return tick;
  }

  /** Calls each listener now. It stays until it is removed. */
  ringEarly(): void {
    for (const tick of [...this.#ticks.values()]) tick.ring();
  }
}

/** It keeps the process alive while it has listeners. */
export class Tick {
  hasPassed = false;
  readonly #listeners: ((() => void) | undefined)[] = [];
  readonly #timer: NodeJS.Timeout;
  #count = 0;

  constructor(
    readonly time: number,
    onPassed: () => void,
  ) {
    const pass = (): void => {
      this.hasPassed = true;
      onPassed();
      this.ring();
    };
    this.#timer = setTimeout(pass, Math.max(Math.ceil(time - performance.now()), 0));
  }

  /** Returns the place for `remove`. */
  add(listener: () => void): number {
    if (this.#count++ === 0) this.#timer.ref();
    return this.#listeners.push(listener) - 1;
  }

  remove(place: number): void {
    this.#listeners[place] = undefined;
    if (--this.#count === 0) this.#timer.unref();
  }

  ring(): void {
    for (const listener of [...this.#listeners]) listener?.();
  }
}
