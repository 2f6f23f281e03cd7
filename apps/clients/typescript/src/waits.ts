/** A flag for which one task can wait. */
export class Wakeup {
  #isSet = false;
  #wake?: () => void;

  set(): void {
    this.#isSet = true;
    this.#wake?.();
  }

  /** Waits until the flag is set, for at most this long, and clears it. */
  async wait(milliseconds: number): Promise<void> {
    if (!this.#isSet) {
      let timer: NodeJS.Timeout | undefined;
      await new Promise<void>((wake) => {
        this.#wake = wake;
        // A longer timer would fire at once.
        timer = setTimeout(wake, Math.min(Math.max(milliseconds, 0), 2 ** 31 - 1));
      });
      clearTimeout(timer);
    }
    this.#isSet = false;
  }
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
