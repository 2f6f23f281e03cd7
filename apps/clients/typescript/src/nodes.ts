import { Client as Connection, buildConnector } from "undici";

import type { TlsOptions } from "./credentials.js";
import { Names } from "./names.js";
import { Turns } from "./waits.js";

/** Further calls wait for their turn, within their timeout. */
const CALLS_MAX = 256;

/** A node closes an idle connection later than this, so no request meets that close. */
const IDLE_MS = 2000;

const CONNECT_MS = 5000;

export type Parameters = Record<string, string | number | bigint | undefined>;

export interface Request {
  method: "GET" | "POST" | "PUT" | "DELETE";
  path: string;
  /** A field of the answer. A success without it does not come from a node. */
  field: string;
  body?: string;
  /** The idempotency key of a command. Any other request must be safe to repeat. */
  key?: string;
  /** Whether an earlier call may have used the key. */
  isRepeat?: boolean;
  /** A query can end the node that runs it, so it must not reach one node after the other. */
  isQuery?: boolean;
  /** It keeps or ends a session of a lock, so it waits for no other call. */
  isUrgent?: boolean;
  outlivesClient?: boolean;
}

export interface Address {
  url: string;
  origin: string;
  /** The path before `/v1`. A request adds its own as text: a URL would resolve a name `..`. */
  prefix: string;
  /** Each opens its socket again when it is needed. The last one was used last. */
  idle: Connection[];
}

/** The addresses of the nodes, and the connections to them. */
export class Nodes {
  readonly addresses: Address[];
  readonly headers: Record<string, string>;
  readonly turns = new Turns(CALLS_MAX);
  /** `close` calls these. */
  readonly onClose = new Set<() => void>();
  /** `close` waits for these, so that the process leaves no session of a lock behind. */
  readonly departures = new Set<Promise<void>>();
  isClosed = false;
  /** The node that has answered last. */
  preferred?: Address;
  readonly #connect: buildConnector.connector;

  constructor(urls: string | string[], tls: TlsOptions, token = "", allowPlainToken = false) {
    const listed = typeof urls === "string" ? urls.split(/[\s,]+/).filter(Boolean) : urls;
    // Errors name the addresses, so those must have no password.
    const isValid = (url: string): boolean =>
      /^https?:\/\/[^@?#\s]+$/.test(url) && URL.canParse(url);
    if (listed.length === 0 || !listed.every(isValid)) {
      throw new TypeError("give each node as an address like https://h1:8400, without a user");
    }
    if (!/^[ -~]*$/.test(token)) throw new TypeError("the token must be one line of ASCII");
    const parsed = listed.map((url) => new URL(url));
    const exposed = parsed.find((url) => url.protocol === "http:" && !isLoopback(url));
    if (token && exposed && !allowPlainToken) {
      throw new TypeError(
        `${exposed.origin} would get the token unencrypted: use https, or pass ` +
          "allowPlainToken: true if the network encrypts it",
      );
    }
    const distinct = new Set(parsed.map((url) => url.href.replace(/\/+$/, "")));
    this.addresses = [...distinct].map((url) => {
      const { origin } = new URL(url);
      return { url, origin, prefix: url.slice(origin.length), idle: [] };
    });
    this.headers = token ? { authorization: `Bearer ${token}` } : {};
    const hosts = parsed.map((url) => url.hostname).filter((host) => !host.startsWith("["));
    const { lookup } = new Names(hosts);
    const options = { ...tls, lookup, autoSelectFamily: true, timeout: CONNECT_MS };
    const connect = buildConnector(options);
    this.#connect = (target, callback) =>
      connect(target, (...result) => {
        // A TLS alert does not destroy the socket, so undici would only report the later close.
        const [, socket] = result;
        socket?.once("error", (error: Error) => socket.destroy(error));
        callback(...result);
      });
  }

  inOrder(): Address[] {
    const first = this.preferred ? this.addresses.indexOf(this.preferred) : 0;
    return [...this.addresses.slice(first), ...this.addresses.slice(0, first)];
  }

  checkIsOpen(): void {
    if (this.isClosed) throw new Error("the client is closed");
  }

  async close(): Promise<void> {
    this.isClosed = true;
    for (const interrupt of this.onClose) interrupt();
    const idle = this.addresses.flatMap((address) => address.idle.splice(0));
    await Promise.all(idle.map((connection) => connection.destroy()));
    while (this.departures.size > 0) await Promise.all(this.departures);
  }

  /** `close` waits until the returned function is called. */
  delayClose(): () => void {
    let end = (): void => undefined;
    const departure = new Promise<void>((resolve) => (end = resolve));
    this.departures.add(departure);
    return () => {
      this.departures.delete(departure);
      end();
    };
  }

  /** The caller must destroy it, or pass it to `keep`. */
  newConnection({ origin }: Address): Connection {
    return new Connection(origin, {
      connect: this.#connect,
      keepAliveTimeout: IDLE_MS,
      keepAliveMaxTimeout: IDLE_MS,
      headersTimeout: 0,
      bodyTimeout: 0,
    });
  }

  keep(address: Address, connection: Connection): void {
    if (this.isClosed) void connection.destroy();
    else address.idle.push(connection);
  }
}

/** A name as one part of a path, as the Python client writes it. A proxy might resolve `..`. */
export function segment(name: string): string {
  const escape = (sign: string): string => `%${sign.charCodeAt(0).toString(16).toUpperCase()}`;
  return encodeURIComponent(name).replace(/[!'()*.]/g, escape);
}

export function withParameters(path: string, parameters: Parameters): string {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (value !== undefined) query.set(name, String(value));
  }
  return query.size > 0 ? `${path}?${query.toString()}` : path;
}

function isLoopback({ hostname }: URL): boolean {
  return /^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname);
}
