import { isIP } from "node:net";

import { Alarms } from "./alarms.js";
import { Connection, type Endpoint } from "./connection.js";
import type { TlsOptions } from "./credentials.js";
import { Names } from "./names.js";
import { Turns } from "./waits.js";

/** Further calls wait for their turn, within their timeout. */
const CALLS_MAX = 256;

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
  endpoint: Endpoint;
  /** The first lines of a request. A field with the token would reach each log of the client. */
  head: (method: string, path: string) => string;
  /** The last one was used last. */
  idle: Connection[];
}

/** The addresses of the nodes, and the connections to them. */
export class Nodes {
  readonly addresses: Address[];
  readonly turns = new Turns(CALLS_MAX);
  readonly alarms = new Alarms();
  /** `close` calls these. */
  readonly onClose = new Set<() => void>();
  /** `close` waits for these, so that the process leaves no session of a lock behind. */
  readonly departures = new Set<Promise<void>>();
  isClosed = false;
  /** How long the last call took, from its first attempt on. */
  turnMs = 0;
  /** The node that has answered last. */
  preferred: Address;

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
    const { lookup } = new Names(parsed.map(hostOf).filter((host) => !isIP(host)));
    const authorization = token ? `authorization: Bearer ${token}\r\n` : "";
    const distinct = new Set(parsed.map((url) => url.href.replace(/\/+$/, "")));
    this.addresses = [...distinct].map((text) => {
      const url = new URL(text);
      // A request adds its path as text: a URL would resolve a name `..`.
      const prefix = text.slice(url.origin.length);
      const headers = `host: ${url.host}\r\n${authorization}`;
      return {
        url: text,
        endpoint: { ...endpointOf(url, tls), lookup, autoSelectFamily: true },
        head: (method, path) => `${method} ${prefix}${path} HTTP/1.1\r\n${headers}`,
        idle: [],
      };
    });
    this.preferred = this.addresses[0] as Address;
  }

  /** All addresses in a circle, which ends with this one. */
  after(last: Address): Address[] {
    const first = this.addresses.indexOf(last) + 1;
    return [...this.addresses.slice(first), ...this.addresses.slice(0, first)];
  }

  checkIsOpen(): void {
    if (this.isClosed) throw new Error("the client is closed");
  }

  async close(): Promise<void> {
    this.isClosed = true;
    this.alarms.ringEarly();
    for (const interrupt of this.onClose) interrupt();
    const idle = this.addresses.flatMap((address) => address.idle.splice(0));
    for (const connection of idle) connection.close();
    while (this.departures.size > 0) await Promise.all(this.departures);
  }

  /** `close` waits until the returned function is called. */
  delayClose(): () => void {
    const { promise: departure, resolve: end } = Promise.withResolvers<void>();
    this.departures.add(departure);
    return () => {
      this.departures.delete(departure);
      end();
    };
  }

  /** The caller must close it, or pass it to `keep`. */
  newConnection({ endpoint }: Address): Connection {
    return new Connection(endpoint);
  }

  /** Like `newConnection`, but it prefers an idle one. */
  connection(address: Address, now: number): Connection {
    for (let idle; (idle = address.idle.pop()); idle.close()) {
      if (idle.isUsable(now)) return idle;
    }
    return this.newConnection(address);
  }

  keep(address: Address, connection: Connection): void {
    if (this.isClosed) connection.close();
    else address.idle.push(connection);
    // Under a steady load, no call reaches the oldest ones.
    if (address.idle[0]?.isClosed) address.idle.shift();
  }
}

export function namesMethod(path: string): boolean {
  return path.startsWith("/v1/command/") || path.startsWith("/v1/query/");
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

function endpointOf(url: URL, tls: TlsOptions): Endpoint {
  const host = hostOf(url);
  if (url.protocol === "http:") return { host, port: Number(url.port || 80) };
  // TLS has no place for an address as the name of a server.
  const servername = isIP(host) ? undefined : host;
  const options = { ...tls, servername, ALPNProtocols: ["http/1.1"] };
  return { host, port: Number(url.port || 443), tls: options };
}

/** An address of IPv6 loses its brackets. */
function hostOf({ hostname }: URL): string {
  return hostname.replace(/[[\]]/g, "");
}

function isLoopback({ hostname }: URL): boolean {
  return /^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname);
}
