// A watch as the application has it.

import { queryOf } from "./api.js";
import type { Core } from "./core.js";
import { Closed, InvalidOption } from "./errors.js";
import type { Bookmark, WatchEvent } from "./models.js";
import { known, WatchOptions } from "./options.js";
import { Scope, Stop } from "./scope.js";
import { events, Events } from "./stream.js";

/** A running watch. Leaving a `for await` closes it. It keeps the process alive only while a `next` waits. */
export class Watch<T extends WatchEvent | Bookmark = WatchEvent> implements AsyncIterableIterator<T> {
  readonly #stop = new Stop();
  readonly #scope: Scope;
  readonly #events: Events;
  readonly #bookmarks: boolean;
  /** Calls of `next` take turns, so that one that skips a bookmark is not overtaken. */
  #turn: Promise<unknown> = Promise.resolve();

  /** @internal */
  constructor(core: Core, namespace: string | undefined, options: WatchOptions) {
    core.scope.check();
    known(options, ["namespacePrefix", "prefix", "env", "fromRevision", "bookmarks", "signal"]);
    const { fromRevision, bookmarks = false, signal, ...restrictions } = options;
    // An empty name would be left out, and all namespaces would pass for this one.
    if (namespace !== undefined && (typeof namespace !== "string" || !namespace)) {
      throw new InvalidOption("namespace: must be a name, or undefined for all");
    }
    if (fromRevision !== undefined && !(Number.isSafeInteger(fromRevision) && fromRevision >= 0)) {
      throw new InvalidOption("fromRevision: must be a whole number, 0 or more");
    }
    const params = queryOf({ namespace, ...restrictions });
    this.#bookmarks = bookmarks;
    this.#scope = core.scope.and(signal).and(this.#stop);
    this.#events = events(core, { params, fromRevision, givesUp: "never" }, this.#scope);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<T, undefined>> {
    const result = this.#turn.then(() => this.#next());
    this.#turn = result.catch(() => {});
    return result;
  }

  async return(): Promise<IteratorResult<T, undefined>> {
    this.close();
    return { done: true, value: undefined };
  }

  /** Ends it without an error, also while a `next` waits. */
  close(): void {
    this.#stop.stop(new Closed("the watch is closed"));
  }

  async #next(): Promise<IteratorResult<T, undefined>> {
    try {
      for (;;) {
        this.#scope.check();
        const { event } = (await this.#events.next()).value;
        if (event.entry || this.#bookmarks) return { done: false, value: event as T };
      }
    } catch (error) {
      if (this.#stop.stopped) return this.return();
      this.close();
      throw error;
    }
  }
}
