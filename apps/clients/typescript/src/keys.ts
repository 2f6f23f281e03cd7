import { randomFillSync } from "node:crypto";

const KEY_BYTES = 16;

const random = Buffer.alloc(128 * KEY_BYTES);
let used = random.length;

/** A random idempotency key. `randomUUID` joins twenty texts, which a waiting call would keep. */
export function newKey(): string {
  if (used === random.length) {
    randomFillSync(random);
    used = 0;
  }
  used += KEY_BYTES;
  return random.toString("hex", used - KEY_BYTES, used);
}
