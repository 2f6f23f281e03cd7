/** The fields of one server-sent event. A quiet stream sends ids without data. */
export interface Block {
  id?: string;
  event?: string;
  data?: string;
}

/** Splits a stream of server-sent events. A node ends each line with a line feed alone. */
export class EventParser {
  #block: Block = {};
  /** The beginning of a line. */
  #rest = "";

  /** Returns the events that this piece of the stream completes. */
  read(text: string): Block[] {
    const blocks = [];
    let start = 0;
    for (let end; (end = text.indexOf("\n", start)) >= 0; start = end + 1) {
      const line = this.#rest + text.slice(start, end);
      this.#rest = "";
      if (line === "") {
        blocks.push(this.#block);
        this.#block = {};
      } else if (line.startsWith("data: ")) {
        this.#block.data = line.slice(6);
      } else if (line.startsWith("id: ")) {
        this.#block.id = line.slice(4);
      } else if (line.startsWith("event: ")) {
        this.#block.event = line.slice(7);
      }
    }
    this.#rest += text.slice(start);
    return blocks;
  }
}
