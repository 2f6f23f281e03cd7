import { Call } from "./calls.js";
import { tlsOptions } from "./credentials.js";
import { newKey } from "./keys.js";
import { type HeldLock, type LockOptions, LockSession } from "./lock.js";
import { Nodes, type Request, namesMethod, segment, withParameters } from "./nodes.js";
import { follow } from "./streams.js";
import { encode } from "./values.js";
import type { Integer, Lagged, Message, Read, ReadLevel, ServiceEvent } from "./values.js";

export interface ClientOptions {
  /** The value of `PAXOS_CREDENTIAL`, or a folder with the `.pem` files. */
  credential?: string;
  /** A bearer token, instead of a credential. */
  token?: string;
  /** Whether the token may go to another host over `http://`. Default: no. */
  allowPlainToken?: boolean;
  /**
   * A file with the authorities to trust, beside those of the credential. The authorities of
   * Node.js apply only if you give neither.
   */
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
    const tls = tlsOptions(options.credential, options.ca);
    this.nodes = new Nodes(urls, tls, options.token?.trim(), options.allowPlainToken);
    this.#timeout = options.timeoutMs ?? 10_000;
  }

  /** Ends all connections, calls and watches, and leaves the queues of locks. */
  close(): Promise<void> {
    return this.nodes.close();
  }

  /** `await using` closes the client at the end of its block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Runs the command with this name once, and returns the JSON of its result. It fails with
   * `NoEffect` or `OutcomeUnknown`. If the method returns an error, `Rejected.detail` has it.
   */
  async send<R = unknown>(
    name: string,
    args: object = {},
    options: CommandOptions = {},
  ): Promise<R> {
    return this.change<R>("POST", `/v1/command/${segment(name)}`, "result", args, options);
  }

  /** Runs the query with this name. Returns its result as `answer`, with the state's slot. */
  async fetch<A = unknown>(
    name: string,
    args: object = {},
    options: ReadOptions = {},
  ): Promise<Read<A>> {
    return this.#read<A>(`/v1/query/${segment(name)}`, "result", args, options);
  }

  /**
   * Runs a command once, and returns its reply. Both have the JSON form of their types.
   * It fails with `NoEffect` or `OutcomeUnknown`.
   */
  command<R = unknown>(command: unknown, options: CommandOptions = {}): Promise<R> {
    return this.change<R>("POST", "/v1/command", "reply", command, options);
  }

  /** Runs a query, and returns its answer. */
  async query<A = unknown>(query: unknown, options: ReadOptions = {}): Promise<A> {
    return (await this.read<A>(query, options)).answer;
  }

  /** Like `query`, with the slot of the state that has answered. */
  read<A = unknown>(query: unknown, options: ReadOptions = {}): Promise<Read<A>> {
    return this.#read<A>("/v1/query", "answer", query, options);
  }

  /** Yields each event once and in order. It waits for the cluster without a limit. */
  watch<E = unknown>(options: WatchOptions = {}): AsyncGenerator<ServiceEvent<E> | Lagged> {
    const { topic, prefix, after, signal } = options;
    const path = withParameters("/v1/events", { topic, prefix, after });
    return follow(this.nodes, path, eventOf<E>, signal);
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

  /**
   * Returns one field of the answer.
   * @internal
   */
  async change<T>(
    method: Request["method"],
    path: string,
    field: string,
    value: unknown,
    options: CommandOptions,
  ): Promise<T> {
    const key = options.key ?? newKey();
    const isRepeat = options.key !== undefined;
    if (isRepeat && !/^[!-~]([ -~]{0,238}[!-~])?$/.test(key)) {
      throw new TypeError("a key must be 1 to 240 characters of ASCII, without outer spaces");
    }
    const { timeoutMs = this.#timeout, signal } = options;
    const deadline = performance.now() + timeoutMs;
    const request = { method, path, field, body: encode(value, "sorted"), key, isRepeat };
    // The key may be from a client of release 0.5.0, which has sent this form.
    const plainBody = isRepeat ? encode(value, "as given") : undefined;
    const call = new Call<Record<string, T>>(this.nodes, request);
    try {
      return (await call.run(timeoutMs, signal))[field] as T;
    } catch (error) {
      if (!(call.isKeyReused && plainBody) || namesMethod(path)) throw error;
    }
    const plainPath = path.replace(/%2[1789AE]/g, decodeURIComponent);
    const plain = { ...request, path: plainPath, body: plainBody };
    const left = { timeoutMs: deadline - performance.now(), signal };
    return (await this.call<Record<string, T>>(plain, left))[field] as T;
  }

  /** @internal */
  call<T>(request: Request, { timeoutMs, signal }: CallOptions): Promise<T> {
    return new Call<T>(this.nodes, request).run(timeoutMs ?? this.#timeout, signal);
  }

  async #read<A>(
    route: string,
    field: string,
    query: unknown,
    options: ReadOptions,
  ): Promise<Read<A>> {
    const path = withParameters(route, { read: options.level });
    const text = encode(query, "as given");
    const request: Request = { method: "POST", path, field, body: text, isQuery: true };
    const body = await this.call<ReadFields & Record<string, unknown>>(request, options);
    return readOf(body[field] as A, body);
  }
}

/** A counter. Its changes are the events of the topic with its name. */
export class Counter {
  readonly #client: Client;
  readonly #path: string;

  constructor(client: Client, name: string) {
    this.#client = client;
    this.#path = `/v1/counters/${segment(name)}`;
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
    const request: Request = { method: "GET", path, field: "value", isQuery: true };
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
    return BigInt(await this.#client.change<Integer>(method, path, "value", body, options));
  }
}

/** A room of the chat. */
export class Chat {
  readonly #client: Client;
  readonly #path: string;

  constructor(client: Client, room: string) {
    this.#client = client;
    this.#path = `/v1/rooms/${segment(room)}/messages`;
  }

  /** Returns the number of the message. `name` is the author, for a client without one. */
  async say(text: string, options: CommandOptions & { name?: string } = {}): Promise<bigint> {
    const body = { text, name: options.name };
    return BigInt(await this.#client.change<Integer>("POST", this.#path, "seq", body, options));
  }

  /** One page of messages, by default the newest 50. */
  async history(
    options: ReadOptions & { before?: Integer; after?: Integer; limit?: number } = {},
  ): Promise<Message[]> {
    const { before, after, limit, level } = options;
    const path = withParameters(this.#path, { before, after, limit, read: level });
    const request: Request = { method: "GET", path, field: "messages", isQuery: true };
    const page = await this.#client.call<{ messages: MessageFields[] }>(request, options);
    return page.messages.map(messageOf);
  }

  /** Yields each message after the one with this number, or else each new one. */
  follow(
    options: { after?: Integer; signal?: AbortSignal } = {},
  ): AsyncGenerator<Message | Lagged> {
    const path = withParameters(this.#path, { follow: "true", after: options.after });
    return follow(this.#client.nodes, path, messageOrGapOf, options.signal);
  }
}

function readOf<T>(answer: T, { slot, behind_ms }: ReadFields): Read<T> {
  return { answer, slot, behindMs: behind_ms ?? undefined };
}

function eventOf<E>(body: EventFields<E>): ServiceEvent<E> | Lagged {
  if (body.lagged) return { type: "lagged", reason: "the node does not have some events" };
  const event = body.bytes === undefined ? body.event : (Buffer.from(body.bytes, "base64") as E);
  return { type: "event", topic: body.topic, slot: body.slot, event };
}

function messageOrGapOf(body: MessageFields): Message | Lagged {
  if (!body.gone) return messageOf(body);
  const { first, last } = body.gone;
  return { type: "lagged", reason: `the messages ${first} to ${last} are deleted` };
}

function messageOf({ seq, author, text, said_at }: MessageFields): Message {
  return { type: "message", seq: BigInt(seq), author, text, saidAt: new Date(said_at) };
}
