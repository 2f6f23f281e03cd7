import { type LookupAddress, lookup } from "node:dns";
import type { LookupFunction } from "node:net";

/** After this time, a new connection uses the earlier addresses of its host. */
const LOOKUP_MS = 50;

/**
 * The addresses of host names. A lookup needs a thread of the pool that also reads files and
 * computes hashes, so the program can delay it for any time.
 */
export class Names {
  readonly #known = new Map<string, LookupAddress[]>();
  readonly #pending = new Map<string, Promise<LookupAddress[]>>();

  /** Looks up all hosts now, because a failover may come while the pool is busy. */
  constructor(hosts: string[]) {
    for (const host of hosts) this.#refresh(host).catch(() => undefined);
  }

  /** For connections with `autoSelectFamily`, which take all addresses. */
  readonly lookup: LookupFunction = (host, _, callback) => {
    const known = this.#known.get(host);
    let current = this.#refresh(host);
    if (known) {
      const late = new Promise<LookupAddress[]>((use) => setTimeout(use, LOOKUP_MS, known));
      current = Promise.race([current.catch(() => known), late]);
    }
    current.then(
      (addresses) => callback(null, addresses),
      (error: Error) => callback(error, []),
    );
  };

  #refresh(host: string): Promise<LookupAddress[]> {
    const pending =
      this.#pending.get(host) ??
      new Promise<LookupAddress[]>((resolve, reject) => {
        lookup(host, { all: true }, (error, addresses) => {
          if (error) return reject(error);
          this.#known.set(host, addresses);
          resolve(addresses);
        });
      }).finally(() => this.#pending.delete(host));
    this.#pending.set(host, pending);
    return pending;
  }
}
