import { isInteger, parse, stringify } from "lossless-json";

/** In the JSON of a service, an integer above 2^53 is a `bigint`. */
export type Integer = number | bigint;

export type ReadLevel = "linearizable" | "lease" | "stale";

/** An answer, and the state that it comes from. */
export interface Read<T> {
  answer: T;
  /** The last slot in that state. A watch with `after: slot` has every later change. */
  slot: Integer;
  /** For a stale read: the maximum age of that state, if it is known. */
  behindMs?: number;
}

/** An event of the service. */
export interface ServiceEvent<E> {
  type: "event";
  topic: string;
  slot: Integer;
  /** Its JSON, or a `Buffer` with its encoding if the program has declared no type for it. */
  event: E;
}

/** A message in a room of the chat. */
export interface Message {
  type: "message";
  seq: bigint;
  author: string;
  text: string;
  saidAt: Date;
}

/** The watch has missed events or messages, and continues after them. Read the state again. */
export interface Lagged {
  type: "lagged";
  reason: string;
}

export function decode(json: string): unknown {
  const exact = (digits: string): Integer =>
    isInteger(digits) && !Number.isSafeInteger(Number(digits)) ? BigInt(digits) : Number(digits);
  // The built-in parser is faster, and exact up to 15 digits.
  if (!/\d{16}/.test(json)) return JSON.parse(json);
  return parse(json, null, { parseNumber: exact, onDuplicateKey: ({ newValue }) => newValue });
}

export function encode(value: unknown): string {
  return stringify(value, (_, part) => withoutLoss(part)) ?? "null";
}

function withoutLoss(value: unknown): unknown {
  if (value instanceof Map || value instanceof Set) {
    throw new TypeError("JSON has no Map or Set: pass an object or an array");
  }
  if (typeof value !== "number") return value;
  if (!Number.isFinite(value)) throw new TypeError(`JSON has no ${value}`);
  // The shortest digits of such a number are another integer. Larger ones get an exponent.
  const magnitude = Math.abs(value);
  return magnitude > Number.MAX_SAFE_INTEGER && magnitude < 1e21 ? BigInt(value) : value;
}
