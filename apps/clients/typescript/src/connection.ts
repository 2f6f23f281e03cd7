import { type Socket, type TcpNetConnectOpts, connect } from "node:net";
import { type ConnectionOptions, connect as connectWithTls } from "node:tls";

import { Response } from "./responses.js";

/** A node closes an idle connection later than this, so no request meets that close. */
const IDLE_MS = 2000;

const CONNECT_MS = 5000;

/** Writes in a row cost less than writes between other work. With more, the server would idle. */
const WRITES_MAX = 32;

/** All connections read into this buffer, and decode its bytes before the next read. */
const INPUT = Buffer.allocUnsafe(65_536);

export type Endpoint = TcpNetConnectOpts & { tls?: ConnectionOptions };

/** It is called whenever the response has grown, and with the error if the rest cannot arrive. */
export type Listener = (response: Response, error?: Error) => void;

/**
 * One connection of HTTP/1.1, with one request at a time. The libraries for Node.js cost too much
 * for each request: tests/bench/clients/benchmark compares them.
 *
 * It does not keep the process alive. The timer of a caller that waits for it does.
 */
export class Connection {
  /** The connections with a request to write. */
  static #due: Connection[] = [];
  /** Whether the server may have received the last request. */
  hasSent = false;
  readonly #socket: Socket;
  #isConnected = false;
  #unsent = "";
  #response = new Response();
  /** It is missing while the connection is idle. */
  #listener?: Listener;
  #idleSince = 0;

  constructor({ tls, ...endpoint }: Endpoint) {
    const onread = { buffer: INPUT, callback: (length: number) => this.#onBytes(length) };
    const options = { ...endpoint, ...tls, onread };
    const socket = tls ? connectWithTls(options) : connect(options);
    this.#socket = socket.setNoDelay().setTimeout(CONNECT_MS).unref();
    socket.once(tls ? "secureConnect" : "connect", () => {
      this.#isConnected = true;
      socket.setTimeout(IDLE_MS);
      this.#write();
    });
    socket.on("timeout", () => {
      if (!this.#isConnected || !this.#listener) this.close(new Error("no answer in time"));
    });
    socket.on("end", () => {
      this.#response.readEnd();
      if (this.#response.isComplete) this.#report();
      this.close(new Error("the other side has closed the connection"));
    });
    socket.on("error", (error: Error) => this.close(error));
  }

  get isClosed(): boolean {
    return this.#socket.destroyed;
  }

  /** It asks the clock, because a blocked event loop delays the timer and the news of a close. */
  isUsable(now: number): boolean {
    return !this.isClosed && now - this.#idleSince < IDLE_MS;
  }

  /** `request` is the whole text, with the head. */
  send(request: string, listener: Listener): void {
    this.hasSent = false;
    this.#unsent = request;
    this.#listener = listener;
    if (!this.#isConnected) return;
    const count = Connection.#due.push(this);
    if (count === WRITES_MAX) Connection.#writeDue();
    else if (count === 1) setImmediate(Connection.#writeDue);
  }

  /** Makes the server wait, until `resume`. */
  pause(): void {
    this.#socket.pause();
  }

  resume(): void {
    this.#socket.resume();
  }

  /** Nothing is sent after this. The listener hears of it only if there is an error. */
  close(error?: Error): void {
    const listener = this.#listener;
    this.#listener = undefined;
    this.#socket.destroy();
    if (error) listener?.(this.#response, error);
  }

  static readonly #writeDue = (): void => {
    const due = Connection.#due;
    Connection.#due = [];
    for (const connection of due) connection.#write();
  };

  #write(): void {
    if (this.isClosed) return;
    this.hasSent = true;
    this.#socket.write(this.#unsent);
    this.#unsent = "";
  }

  #onBytes(length: number): boolean {
    try {
      if (!this.#listener) throw new Error("the server answers without a request");
      this.#response.read(INPUT, length);
    } catch (error) {
      this.close(error as Error);
      return true;
    }
    this.#report();
    return true;
  }

  #report(): void {
    const listener = this.#listener;
    const response = this.#response;
    if (response.isComplete) {
      this.#listener = undefined;
      this.#response = new Response();
      this.#idleSince = performance.now();
      // A server can refuse a large request before it has read all of it.
      if (!response.keepsConnection || this.#socket.writableLength > 0) this.close();
    }
    listener?.(response);
  }
}
