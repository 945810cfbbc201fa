// Parses Server-Sent Events from chunks of bytes of any size. An event that a broken connection cuts off is dropped.

import { Rejected } from "./errors.js";

/** One event: a value of 1 MiB, whose text may be written with escapes, and its envelope. */
const EVENT_LENGTH_MAX = 16 << 20;

export interface ServerSentEvent {
  readonly event: string;
  readonly data: string;
  /** Empty where it has none. */
  readonly id: string;
}

export class Parser {
  readonly #decoder = new TextDecoder();
  #line = "";
  #afterCarriageReturn = false;
  #data = "";
  #event = "";
  #id = "";

  /** The events that this chunk completes. */
  feed(chunk: Uint8Array): ServerSentEvent[] {
    const text = this.#decoder.decode(chunk, { stream: true });
    if (!text) return [];
    const pieces = text.slice(this.#afterCarriageReturn && text.startsWith("\n") ? 1 : 0).split(/\r\n?|\n/);
    this.#afterCarriageReturn = text.endsWith("\r");
    const events: ServerSentEvent[] = [];
    pieces.forEach((piece, at) => {
      this.#line += piece;
      if (this.#line.length + this.#data.length > EVENT_LENGTH_MAX) {
        throw new Rejected("MALFORMED_STREAM", `an event is longer than ${EVENT_LENGTH_MAX} characters`);
      }
      if (at < pieces.length - 1) this.#endLine(events);
    });
    return events;
  }

  #endLine(events: ServerSentEvent[]): void {
    if (!this.#line) {
      if (this.#data) events.push({ event: this.#event || "message", data: this.#data.slice(0, -1), id: this.#id });
      this.#data = this.#event = this.#id = "";
    }
    const [, name, value = ""] = /^([^:]*)(?:: ?(.*))?$/s.exec(this.#line) ?? [];
    this.#line = "";
    if (name === "data") this.#data += `${value}\n`;
    else if (name === "event") this.#event = value;
    else if (name === "id") this.#id = value;
  }
}
