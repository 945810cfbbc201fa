// The token of a client, as a text or in a file that may change. It goes into a header and nowhere else.

import { InvalidOption, Rejected, rejection } from "./errors.js";
import { readSmall, stampOf } from "./files.js";
import { now } from "./scope.js";

/** The shortest time between two looks at the file. */
const LOOK_INTERVAL_MS = 1000;
/** The time for a new token to reach a node that refused it. */
const NEWS_MS = 500;
/** How long a refused token is not sent again: ten refusals in a minute ban the address, also for good tokens. */
const REFUSED_PAUSE_MS = 30_000;
/** Longer than any token that a node accepts. */
const FILE_BYTES_MAX = 16 << 10;

export class Bearer {
  readonly #path: string | undefined;
  #header: string;
  #stamp = "";
  #lookedAt = now();
  /** Whether it was accepted once, or has had its second attempt. */
  #settled = false;
  #refusal: { why: Rejected; until: number } | undefined;

  constructor(token: string | undefined, path: string | undefined) {
    if (token !== undefined && path !== undefined) throw new InvalidOption("token, tokenFile: give one of them");
    this.#path = path;
    this.#header = path === undefined ? headerOf(token, "token") : this.#read(path);
  }

  /** The header to send now. */
  current(): string {
    if (this.#path !== undefined && now() - this.#lookedAt >= LOOK_INTERVAL_MS) {
      this.#lookedAt = now();
      if (stampOf(this.#path) !== this.#stamp) this.#reread();
    }
    return this.#header;
  }

  /** The error of a token that was refused a moment ago, and must not be sent. */
  refusal(): Rejected | undefined {
    this.current();
    if (!this.#refusal || now() >= this.#refusal.until) return undefined;
    const { why } = this.#refusal;
    return rejection(why.code, why.detail, why);
  }

  accepted(header: string | undefined): void {
    if (header === this.#header) this.#settled = true;
  }

  /**
   * The wait before another attempt, if there may be one: when the file has a new token by now, and once for a token
   * that no node has accepted yet, as it may not have reached this node. More could get the address banned.
   */
  refused(header: string, why: Rejected): number | undefined {
    this.#reread();
    if (header !== this.#header) return 0;
    if (this.#settled) {
      this.#refusal = { why, until: now() + REFUSED_PAUSE_MS };
      return undefined;
    }
    this.#settled = true;
    return NEWS_MS;
  }

  #read(path: string): string {
    const stamp = stampOf(path);
    const header = headerOf(readSmall("tokenFile", path, FILE_BYTES_MAX).trim(), `tokenFile: ${path}`);
    this.#stamp = stamp;
    return header;
  }

  #reread(): void {
    if (this.#path === undefined) return;
    try {
      const header = this.#read(this.#path);
      if (header === this.#header) return;
      this.#header = header;
      this.#settled = false;
      this.#refusal = undefined;
    } catch {
      // While the file cannot be used, as during a replacement, the last token stays.
    }
  }
}

function headerOf(text: string | undefined, option: string): string {
  if (!text) throw new InvalidOption(`${option}: it is empty; give the text that was printed when it was created`);
  if (!/^[!-~]+$/.test(text)) throw new InvalidOption(`${option}: it is not one word of printable ASCII characters`);
  return `Bearer ${text}`;
}
