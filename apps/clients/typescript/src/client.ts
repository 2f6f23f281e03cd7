import { randomUUID } from "node:crypto";

import { Call } from "./calls.js";
import { tlsFiles } from "./credentials.js";
import { type HeldLock, type LockOptions, LockSession } from "./lock.js";
import { Nodes, type Request, withParameters } from "./nodes.js";
import { follow } from "./streams.js";
import { encode } from "./values.js";
import type { Integer, Lagged, Message, Read, ReadLevel, ServiceEvent } from "./values.js";

export interface ClientOptions {
  /** The value of `PAXOS_CREDENTIAL`, or a folder with the `.pem` files. */
  credential?: string;
  /** A bearer token, instead of a credential. */
  token?: string;
  /** A file with further authorities to trust. */
  ca?: string;
  /** The time for one call, with all its attempts. Default: 10,000. */
  timeoutMs?: number;
}

export interface CallOptions {
  timeoutMs?: number;
  /** Ends the call. A command that may have run then fails with `OutcomeUnknown`. */
  signal?: AbortSignal;
}

export interface CommandOptions extends CallOptions {
  /** The key of an earlier call, to repeat it. By default, each call has a new one. */
  key?: string;
}

export interface ReadOptions extends CallOptions {
  /** Default: linearizable. */
  level?: ReadLevel;
}

export interface WatchOptions {
  /** Only events with this topic. */
  topic?: string;
  /** Only events with topics that begin with this text. */
  prefix?: string;
  /** Begin after this slot. Default: at some moment after the first iteration. */
  after?: Integer;
  /** Ends the watch. */
  signal?: AbortSignal;
}

interface ReadFields {
  slot: Integer;
  behind_ms?: number | null;
}

interface EventFields<E> {
  lagged?: boolean;
  topic: string;
  slot: Integer;
  event: E;
  bytes?: string;
}

interface MessageFields {
  seq: Integer;
  author: string;
  text: string;
  said_at: string;
  gone?: { first: Integer; last: Integer };
}

/** Calls any service. Each command runs once, also if nodes fail. */
export class Client {
  /** @internal */
  readonly nodes: Nodes;
  readonly #timeout: number;

  /** `urls` are the nodes, such as `https://h1:8400`. One text can have several, with commas. */
  constructor(urls: string | string[], options: ClientOptions = {}) {
    const listed = typeof urls === "string" ? urls.split(/[\s,]+/).filter(Boolean) : urls;
    // Errors name the addresses, so those must have no password.
    const isValid = (url: string): boolean => /^https?:\/\/[^@]+$/.test(url) && URL.canParse(url);
    if (listed.length === 0 || !listed.every(isValid)) {
      throw new TypeError("give each node as an address like https://h1:8400, without a user");
    }
    const distinct = new Set(listed.map((url) => url.replace(/\/$/, "")));
    const tls = tlsFiles(options.credential, options.ca);
    this.nodes = new Nodes([...distinct], tls, options.token?.trim());
    this.#timeout = options.timeoutMs ?? 10_000;
  }

  /** Ends all connections, calls and watches. */
  async close(): Promise<void> {
    await this.nodes.agent.destroy();
  }

  /**
   * Runs a command once, and returns its reply. Both have the JSON form of their types.
   * It fails with `NoEffect` or `OutcomeUnknown`.
   */
  async command<R = unknown>(command: unknown, options: CommandOptions = {}): Promise<R> {
    return (await this.change<{ reply: R }>("POST", "/v1/command", command, options)).reply;
  }

  /** Runs a query, and returns its answer. */
  async query<A = unknown>(query: unknown, options: ReadOptions = {}): Promise<A> {
    return (await this.read<A>(query, options)).answer;
  }

  /** Like `query`, with the slot of the state that has answered. */
  async read<A = unknown>(query: unknown, options: ReadOptions = {}): Promise<Read<A>> {
    const path = withParameters("/v1/query", { read: options.level });
    const request: Request = { method: "POST", path, body: encode(query), isQuery: true };
    const body = await this.call<ReadFields & { answer: A }>(request, options);
    return readOf(body.answer, body);
  }

  /** Yields each event once and in order. It waits for the cluster without a limit. */
  async *watch<E = unknown>(options: WatchOptions = {}): AsyncGenerator<ServiceEvent<E> | Lagged> {
    const { topic, prefix, after, signal } = options;
    const parameters = { topic, prefix, after };
    for await (const item of follow<EventFields<E>>(this.nodes, "/v1/events", parameters, signal)) {
      if (item.type === "lagged") {
        yield item;
      } else if (item.body.lagged) {
        yield { type: "lagged", reason: "the node does not have some events" };
      } else {
        const { bytes, topic, slot } = item.body;
        const event = bytes === undefined ? item.body.event : (Buffer.from(bytes, "base64") as E);
        yield { type: "event", topic, slot, event };
      }
    }
  }

  /** One counter of the service `counter`. */
  counter(name: string): Counter {
    return new Counter(this, name);
  }

  /** One room of the service `chat`. */
  chat(room: string): Chat {
    return new Chat(this, room);
  }

  /**
   * Holds a lock of the service `lock` while `work` runs, and renews it. `work` must stop at the
   * signal of its argument. After a loss, the call fails with `LockLost`.
   */
  lock<T>(
    name: string,
    work: (lock: HeldLock) => T | Promise<T>,
    options: LockOptions = {},
  ): Promise<T> {
    return new LockSession(this.nodes, name, options, this.#timeout).hold(work);
  }

  /** @internal */
  async change<T>(
    method: Request["method"],
    path: string,
    body: unknown,
    options: CommandOptions,
  ): Promise<T> {
    const key = options.key ?? randomUUID();
    if (!/^[!-~]([ -~]{0,238}[!-~])?$/.test(key)) {
      throw new TypeError("a key must be 1 to 240 characters of ASCII, without outer spaces");
    }
    const isRepeat = options.key !== undefined;
    return this.call({ method, path, body: encode(body), key, isRepeat }, options);
  }

  /** @internal */
  call<T>(request: Request, { timeoutMs, signal }: CallOptions): Promise<T> {
    return new Call(this.nodes, request).run(timeoutMs ?? this.#timeout, signal);
  }
}

/** A counter. Its changes are the events of the topic with its name. */
export class Counter {
  readonly #client: Client;
  readonly #path: string;

  constructor(client: Client, name: string) {
    this.#client = client;
    this.#path = `/v1/counters/${encodeURIComponent(name)}`;
  }

  /** Returns the new value. */
  incr(by: Integer = 1, options: CommandOptions = {}): Promise<bigint> {
    return this.#change("POST", "/incr", { by }, options);
  }

  /** Fails with `Rejected` if the counter differs from `ifValue`. */
  set(value: Integer, options: CommandOptions & { ifValue?: Integer } = {}): Promise<bigint> {
    return this.#change("PUT", "", { value, if_value: options.ifValue }, options);
  }

  async delete(options: CommandOptions = {}): Promise<void> {
    await this.#change("DELETE", "", {}, options);
  }

  async get(options: ReadOptions = {}): Promise<bigint> {
    return (await this.read(options)).answer;
  }

  async read(options: ReadOptions = {}): Promise<Read<bigint>> {
    const path = withParameters(this.#path, { read: options.level });
    const request: Request = { method: "GET", path, isQuery: true };
    const body = await this.#client.call<ReadFields & { value: Integer }>(request, options);
    return readOf(BigInt(body.value), body);
  }

  async #change(
    method: Request["method"],
    suffix: string,
    body: unknown,
    options: CommandOptions,
  ): Promise<bigint> {
    const path = this.#path + suffix;
    const answer = await this.#client.change<{ value: Integer }>(method, path, body, options);
    return BigInt(answer.value);
  }
}

/** A room of the chat. */
export class Chat {
  readonly #client: Client;
  readonly #path: string;

  constructor(client: Client, room: string) {
    this.#client = client;
    this.#path = `/v1/rooms/${encodeURIComponent(room)}/messages`;
  }

  /** Returns the number of the message. `name` is the author, for a client without one. */
  async say(text: string, options: CommandOptions & { name?: string } = {}): Promise<bigint> {
    const body = { text, name: options.name };
    const answer = await this.#client.change<{ seq: Integer }>("POST", this.#path, body, options);
    return BigInt(answer.seq);
  }

  /** One page of messages, by default the newest 50. */
  async history(
    options: ReadOptions & { before?: Integer; after?: Integer; limit?: number } = {},
  ): Promise<Message[]> {
    const { before, after, limit, level } = options;
    const path = withParameters(this.#path, { before, after, limit, read: level });
    const request: Request = { method: "GET", path, isQuery: true };
    const page = await this.#client.call<{ messages: MessageFields[] }>(request, options);
    return page.messages.map(messageOf);
  }

  /** Yields each message after the one with this number, or else each new one. */
  async *follow(
    options: { after?: Integer; signal?: AbortSignal } = {},
  ): AsyncGenerator<Message | Lagged> {
    const parameters = { follow: "true", after: options.after };
    const items = follow<MessageFields>(this.#client.nodes, this.#path, parameters, options.signal);
    for await (const item of items) {
      if (item.type === "lagged") {
        yield item;
      } else if (item.body.gone) {
        const { first, last } = item.body.gone;
        yield { type: "lagged", reason: `the messages ${first} to ${last} are deleted` };
      } else {
        yield messageOf(item.body);
      }
    }
  }
}

function readOf<T>(answer: T, { slot, behind_ms }: ReadFields): Read<T> {
  return { answer, slot, behindMs: behind_ms ?? undefined };
}

function messageOf({ seq, author, text, said_at }: MessageFields): Message {
  return { type: "message", seq: BigInt(seq), author, text, saidAt: new Date(said_at) };
}
