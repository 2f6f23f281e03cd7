import type { Response } from "./responses.js";
import { decode } from "./values.js";

/** The TLS alerts with which a server ends a handshake, before it reads any request. */
const REFUSED_CREDENTIAL = /ALERT_(\w*CERTIFICATE\w*|UNKNOWN_CA|ACCESS_DENIED)/;

/** Up to release 0.5.0, only these words distinguish that refusal from others with status 400. */
const KEY_REUSED = "idempotency key was used for another";

/**
 * What the end of one attempt says about its request.
 *
 * - `unsent`: the node has not received the request, or has declined it for now.
 * - `denied`: the node has refused the certificate of the client, and has not read the request.
 * - `unrecognized`: the node does not know the method or an argument. A newer program may.
 * - `unknown`: the node, or a proxy, cannot say whether the command has run.
 * - `silent`: a proxy has stopped waiting for the node.
 * - `died`: the connection has ended while the node had the request.
 * - `final`: another attempt would not help.
 */
export interface Failure {
  kind: "unsent" | "denied" | "unrecognized" | "unknown" | "silent" | "died" | "final";
  text: string;
  status: number;
  code?: string;
  /** The time for which the node wants no further attempt. */
  retryAfterMs?: number;
  /** The error that a method of the service has returned. */
  detail?: unknown;
}

export interface Answer {
  kind: "answer";
  body: unknown;
}

export type Outcome = Answer | Failure;

/** A successful answer has this field. */
export function outcomeOf(response: Response, field: string, namesMethod = false): Outcome {
  const { status } = response;
  let body: Record<string, unknown>;
  try {
    body = (decode(response.text) ?? {}) as Record<string, unknown>;
  } catch {
    body = {};
  }
  if (status === 200 && body[field] !== undefined) return { kind: "answer", body };
  const { v, error, code } = body as { v?: unknown; error?: unknown; code?: string };
  const retryAfterMs = millisecondsOf(response.header("retry-after") ?? "0");
  const isTemporary = [408, 429, 503].includes(status);
  // Gateways also write JSON with a field `error`, but without `v`.
  if (v === undefined || typeof error !== "string") {
    // A proxy has answered. It may have passed the request on, and knows no other attempt.
    const isFinal = status >= 300 && status < 500 && !isTemporary;
    const kinds: Record<number, Failure["kind"]> = { 502: "died", 504: "silent" };
    const kind = kinds[status] ?? (isFinal ? "final" : "unknown");
    const text = `status ${status} without an answer of a node`;
    return { kind, text, status, code: "outcome_unknown", retryAfterMs };
  }
  // The service chooses the status and the text of its errors, so neither has its usual meaning.
  if (code === "refused") return { kind: "final", text: error, status, code, detail: body.detail };
  // Up to release 0.5.0, a node has no paths for methods, and gives no code.
  const reason = code ?? (status === 404 ? "unknown_method" : undefined);
  if (namesMethod && (reason === "unknown_method" || reason === "unknown_argument")) {
    return { kind: "unrecognized", text: error, status, code: reason, retryAfterMs: Infinity };
  }
  if (code === "key_reused" || (status === 400 && error.includes(KEY_REUSED))) {
    const text = "an earlier request with this key had other content, so look up its result";
    return { kind: "final", text, status: 422, code: "key_reused" };
  }
  const kind = isTemporary ? "unsent" : status === 504 ? "unknown" : "final";
  return { kind, text: error, status, code, retryAfterMs };
}

export function failureOf(error: unknown, isSent: boolean): Failure {
  const { code, message, name } = error as NodeJS.ErrnoException;
  const alert = REFUSED_CREDENTIAL.exec(String(code))?.[1];
  if (alert) {
    const text = `the node refuses the credential: ${alert.toLowerCase().replaceAll("_", " ")}`;
    return { kind: "denied", text, status: 401, code: "outcome_unknown" };
  }
  return { kind: isSent ? "died" : "unsent", text: message || code || name, status: 0 };
}

/** Whether the attempt has ended before the node could get the request. */
export function isUnreachable({ kind, status }: Failure): boolean {
  return kind === "denied" || (kind === "unsent" && status === 0);
}

/** The header has a number of seconds, or a date. */
function millisecondsOf(retryAfter: string): number {
  if (/^\d+$/.test(retryAfter)) return Number(retryAfter) * 1000;
  return Math.max(Date.parse(retryAfter) - Date.now() || 0, 0);
}
