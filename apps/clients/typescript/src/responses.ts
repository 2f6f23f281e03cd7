import { StringDecoder } from "node:string_decoder";

/** The limit for the head of a response, and for each line between its chunks. */
const LINES_MAX = 65_536;

const STATUS = /^HTTP\/1\.[01] [1-5]\d\d[ \r]/;
const FRAMING = /\r\n(content-length|transfer-encoding|connection):([^\r]*)/gi;
const LENGTH = /^\d{1,15}$/;
const CHUNK_SIZE = /^0*[\da-f]{1,12}[ \t]*(;|\r\n)/i;

/** A part of a response (RFC 9112). The body of `rest` lasts until the connection ends. */
type Part = "head" | "body" | "rest" | "size" | "chunk" | "chunk end" | "trailer" | "end";

/** Reads one response of HTTP/1.1 from the bytes of a connection. */
export class Response {
  /** It is 0 until the head is complete. */
  status = 0;
  /** The body so far. The reader of a stream removes what it has used. */
  text = "";
  /** Whether the connection can take a further request after this response. */
  keepsConnection = true;
  #part: Part = "head";
  #head = "";
  /** The beginning of a head or of a line. */
  #lines = "";
  /** The missing bytes of the body or of its current chunk. */
  #left = 0;
  #decoder?: StringDecoder;

  get isComplete(): boolean {
    return this.#part === "end";
  }

  /** `name` is in lower case. */
  header(name: string): string | undefined {
    const line = this.#head.split("\r\n").find((line) => line.toLowerCase().startsWith(`${name}:`));
    return line?.slice(name.length + 1).trim();
  }

  /** Reads the first `end` bytes, and keeps no reference to them. Throws if they are invalid. */
  read(bytes: Buffer, end: number): void {
    let start = 0;
    while (start < end && this.#part !== "end") {
      const isContent = this.#left > 0;
      start = isContent ? this.#readContent(bytes, start, end) : this.#readLines(bytes, start, end);
    }
    // The next request would take further bytes for its answer.
    if (start < end) this.keepsConnection = false;
  }

  /** Tells the response that the server has closed the connection in order. */
  readEnd(): void {
    if (this.#part === "rest") this.#complete();
  }

  #readContent(bytes: Buffer, start: number, available: number): number {
    const end = Math.min(start + this.#left, available);
    this.#left -= end - start;
    const isLast = this.#part === "body" && this.#left === 0;
    // Only a body in several pieces can have a cut within a character.
    if (isLast && !this.#decoder) this.text += bytes.toString("utf8", start, end);
    else this.text += (this.#decoder ??= new StringDecoder()).write(bytes.subarray(start, end));
    if (isLast) this.#complete();
    else if (this.#left === 0) this.#part = "chunk end";
    return end;
  }

  #readLines(bytes: Buffer, start: number, available: number): number {
    const ending = this.#part === "head" ? "\r\n\r\n" : "\r\n";
    // Most heads fit into this step, and a large body is not copied with them.
    const end = Math.min(start + 512, available);
    const known = this.#lines.length;
    const text = this.#lines + bytes.toString("latin1", start, end);
    const found = text.indexOf(ending, known - ending.length);
    const length = found < 0 ? text.length : found + ending.length;
    if (length > LINES_MAX) throw invalid("its head is too long");
    this.#lines = found < 0 ? text : "";
    if (found >= 0) this.#onLines(text.slice(0, length));
    return start + length - known;
  }

  #onLines(text: string): void {
    if (this.#part === "head") {
      this.#onHead(text);
    } else if (this.#part === "size") {
      if (!CHUNK_SIZE.test(text)) throw invalid("a chunk has no size");
      this.#left = parseInt(text, 16);
      this.#part = this.#left > 0 ? "chunk" : "trailer";
    } else if (this.#part === "chunk end") {
      if (text !== "\r\n") throw invalid("a chunk is longer than its size");
      this.#part = "size";
    } else if (text === "\r\n") {
      this.#complete();
    }
  }

  #onHead(head: string): void {
    if (!STATUS.test(head)) throw invalid("it has no status");
    const status = Number(head.slice(9, 12));
    // The real response follows an interim one.
    if (status < 200) return;
    this.keepsConnection = head.startsWith("HTTP/1.1");
    let part: Part = "rest";
    let left = Infinity;
    FRAMING.lastIndex = 0;
    for (let field; (field = FRAMING.exec(head)); ) {
      const name = field[1]?.toLowerCase();
      const value = field[2]?.trim().toLowerCase() ?? "";
      if (name === "connection") {
        if (value.includes("close")) this.keepsConnection = false;
      } else if (part === "rest" && name === "content-length" && LENGTH.test(value)) {
        part = "body";
        left = Number(value);
      } else if (part === "rest" && name === "transfer-encoding" && value === "chunked") {
        part = "size";
        left = 0;
      } else {
        throw invalid("its length is unclear");
      }
    }
    this.status = status;
    this.#head = head;
    this.#part = part;
    this.#left = left;
    if (status === 204 || status === 304 || (part === "body" && left === 0)) this.#complete();
    else if (part === "rest") this.keepsConnection = false;
  }

  #complete(): void {
    if (this.#decoder) this.text += this.#decoder.end();
    this.#part = "end";
  }
}

function invalid(reason: string): SyntaxError {
  return new SyntaxError(`the answer is no valid HTTP/1.1: ${reason}`);
}
