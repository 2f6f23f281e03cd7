import { Agent } from "undici";

import type { TlsFiles } from "./credentials.js";
import { decode } from "./values.js";

/** Further requests to a node wait for a connection, within their timeout. */
const CONNECTIONS_MAX = 1000;

/** A node closes an idle connection later than this, so no request meets that close. */
const IDLE_MS = 2000;

const CONNECT_MS = 5000;

export type Parameters = Record<string, string | number | bigint | undefined>;

export interface Request {
  method: "GET" | "POST" | "PUT" | "DELETE";
  path: string;
  body?: string;
  /** The idempotency key of a command. Any other request must be safe to repeat. */
  key?: string;
  /** Whether an earlier call may have used the key. */
  isRepeat?: boolean;
  /** A query can end the node that runs it, so it must not reach one node after the other. */
  isQuery?: boolean;
}

/**
 * - `unsent`: the node has not received the request, or has declined it for now.
 * - `unknown`: the node, or a proxy, cannot say whether the command has run.
 * - `died`: the connection has ended while the node had the request.
 * - `final`: another attempt would not help.
 */
export interface Failure {
  kind: "unsent" | "unknown" | "died" | "final";
  text: string;
  status: number;
  code?: string;
}

export type Outcome = { kind: "answer"; body: unknown } | Failure;

/** The addresses of the nodes, and the connections to them. */
export class Nodes {
  readonly agent: Agent;
  readonly headers: Record<string, string>;
  /** The node that has answered last. */
  preferred = "";

  constructor(
    readonly urls: string[],
    tls: TlsFiles,
    token?: string,
  ) {
    this.headers = token ? { authorization: `Bearer ${token}` } : {};
    this.agent = new Agent({
      connect: { ...tls, timeout: CONNECT_MS },
      connections: CONNECTIONS_MAX,
      keepAliveTimeout: IDLE_MS,
      keepAliveMaxTimeout: IDLE_MS,
      headersTimeout: 0,
      bodyTimeout: 0,
    });
  }

  inOrder(): string[] {
    const first = Math.max(this.urls.indexOf(this.preferred), 0);
    return [...this.urls.slice(first), ...this.urls.slice(0, first)];
  }

  checkIsOpen(): void {
    if (this.agent.destroyed) throw new Error("the client is closed");
  }

  /** One attempt. It calls `onSent` before its first byte, and sends nothing after the signal. */
  send(url: string, request: Request, signal: AbortSignal, onSent: () => void): Promise<Outcome> {
    const headers = { ...this.headers };
    if (request.body !== undefined) headers["content-type"] = "application/json";
    if (request.key !== undefined) headers["idempotency-key"] = request.key;
    const chunks: Buffer[] = [];
    let isSent = false;
    let status = 0;
    return new Promise((resolve) => {
      this.agent.dispatch(
        { ...target(url, request.path), method: request.method, headers, body: request.body },
        {
          onRequestStart(controller) {
            const abort = (): void => controller.abort(new Error("the call has ended"));
            if (signal.aborted) return abort();
            signal.addEventListener("abort", abort, { once: true });
            isSent = true;
            onSent();
          },
          onResponseStart(_, statusCode) {
            status = statusCode;
          },
          onResponseData(_, chunk) {
            chunks.push(chunk);
          },
          onResponseEnd() {
            resolve(outcomeOf(status, Buffer.concat(chunks).toString()));
          },
          onResponseError(_, error) {
            const isInvalid = "code" in error && error.code === "UND_ERR_INVALID_ARG";
            const kind = isSent ? "died" : isInvalid ? "final" : "unsent";
            const text = error.message || error.name;
            resolve({ kind, text, status: isInvalid ? 400 : 0, code: "outcome_unknown" });
          },
        },
      );
    });
  }
}

/** The path stays as it is. A URL would resolve a name such as `..`. */
export function target(url: string, path: string): { origin: string; path: string } {
  const { origin, pathname } = new URL(url);
  return { origin, path: pathname.replace(/\/$/, "") + path };
}

export function withParameters(path: string, parameters: Parameters): string {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (value !== undefined) query.set(name, String(value));
  }
  return query.size > 0 ? `${path}?${query.toString()}` : path;
}

export function outcomeOf(status: number, text: string): Outcome {
  let body: unknown;
  try {
    body = decode(text);
  } catch {
    body = undefined;
  }
  if (status === 200 && body !== undefined) return { kind: "answer", body };
  const { error, code } = (body ?? {}) as { error?: unknown; code?: string };
  const isTemporary = [408, 429, 503].includes(status);
  if (typeof error !== "string") {
    // A proxy has answered. It may have passed the request on, and knows no other attempt.
    const isFinal = status >= 300 && status < 500 && !isTemporary;
    const kind = [502, 504].includes(status) ? "died" : isFinal ? "final" : "unknown";
    const text = `status ${status} without an answer of a node`;
    return { kind, text, status, code: "outcome_unknown" };
  }
  const kind = isTemporary ? "unsent" : status === 504 ? "unknown" : "final";
  return { kind, text: error, status, code };
}
