import { types } from "node:util";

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
  // Without a reviver, the parser is far faster, and exact up to 2^53.
  const value: unknown = JSON.parse(json);
  return hasLargeNumber(value) ? JSON.parse(json, exact) : value;
}

/** A reviver that reads a large integer from its digits. */
function exact(_name: string, value: unknown, { source = "" }: { source?: string } = {}): unknown {
  return /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? BigInt(source) : value;
}

/**
 * A node recognises a repeat by its bytes, so equal commands must have equal ones: `sorted` writes
 * the same as the Python client.
 */
export function encode(value: unknown, order: "sorted" | "as given"): string {
  return textOf(value, order === "sorted") ?? "null";
}

function hasLargeNumber(value: unknown): boolean {
  if (typeof value === "number") return Math.abs(value) > Number.MAX_SAFE_INTEGER;
  if (typeof value !== "object" || value === null) return false;
  if (Array.isArray(value)) return value.some(hasLargeNumber);
  for (const name in value) {
    if (hasLargeNumber((value as Record<string, unknown>)[name])) return true;
  }
  return false;
}

/** Like `JSON.stringify`, it returns nothing for a value that an object omits. */
function textOf(value: unknown, sorts: boolean): string | undefined {
  if (typeof value === "string") return quoted(value);
  if (typeof value === "bigint") return String(value);
  if (typeof value === "number") {
    if (!Number.isFinite(value)) throw new TypeError(`JSON has no ${value}`);
    // The shortest digits of such a number are another integer. Larger ones get an exponent.
    const magnitude = Math.abs(value);
    return String(magnitude > Number.MAX_SAFE_INTEGER && magnitude < 1e21 ? BigInt(value) : value);
  }
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  if (value instanceof Map || value instanceof Set) {
    throw new TypeError("JSON has no Map or Set: pass an object or an array");
  }
  if (Array.isArray(value)) {
    return `[${Array.from(value, (item) => textOf(item, sorts) ?? "null").join()}]`;
  }
  const isPlain = Object.getPrototypeOf(value) === Object.prototype;
  if (!isPlain && types.isBoxedPrimitive(value)) return textOf(value.valueOf(), sorts);
  const fields = value as Record<string, unknown> & { toJSON?: () => unknown };
  if (typeof fields.toJSON === "function") return textOf(fields.toJSON(), sorts);
  const names = Object.keys(fields);
  if (sorts) names.sort(byCodePoints);
  const texts = [];
  for (const name of names) {
    const text = textOf(fields[name], sorts);
    if (text !== undefined) texts.push(`${quoted(name)}:${text}`);
  }
  return `{${texts.join()}}`;
}

/** Most texts need no escapes, and the test is faster than `JSON.stringify`. */
function quoted(text: string): string {
  return /^[\w .:/-]*$/.test(text) ? `"${text}"` : JSON.stringify(text);
}

/** The operator `<` would sort an emoji before U+FFFD. */
function byCodePoints(left: string, right: string): number {
  let place = 0;
  while (place < left.length && left[place] === right[place]) place += 1;
  return (left.codePointAt(place) ?? -1) - (right.codePointAt(place) ?? -1);
}
