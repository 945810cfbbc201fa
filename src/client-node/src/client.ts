// The calls of the API.

import * as api from "./api.js";
import { bodyAs, ENTRY, membersOf, ONCE, PAGE, READ, stored, WRITE } from "./api.js";
import { call } from "./call.js";
import { Core } from "./core.js";
import * as decode from "./decode.js";
import { InvalidOption } from "./errors.js";
import type { Bookmark, Change, Diff, Entry, NamespaceCount, Page, Resolved } from "./models.js";
import type { Schema, TxnResult, WatchEvent } from "./models.js";
import { known } from "./options.js";
import type { CallOptions, EntryOptions, EnvOption, OnceOptions, Optional, Options } from "./options.js";
import type { PageOptions, ReadOptions, WatchOptions, WriteOptions } from "./options.js";
import { type Txn, whole } from "./txn.js";
import { Watch } from "./watch.js";

type PrefixOption = Optional<{ prefix: string }>;

/** A client of the cluster; one for an application is enough. */
export class Client {
  readonly #core: Core;

  /** Takes the HTTP addresses of any nodes, as a list or joined by commas. Nothing is sent yet. */
  constructor(endpoints: string | readonly string[], options: Options = {}) {
    this.#core = new Core(endpoints, options);
  }

  /** @internal */
  get core(): Core {
    return this.#core;
  }

  /** The highest revision that this client has seen: hand it to another as `minRevision`. */
  get revision(): number {
    return this.#core.revision;
  }

  /** Closes all connections. Calls in flight and watches fail, and live configurations keep their last state. */
  close(): void {
    this.#core.close();
  }

  /**
   * One entry; `NotFound` when it is not there. `resolve` falls back as the environment does, and through layers.
   * `version` gives an old one, `reveal` the plaintext of a secret.
   */
  async get(
    namespace: string,
    key: string,
    options: EnvOption & ReadOptions & Optional<{ resolve: boolean; version: number; reveal: boolean }> = {},
  ): Promise<Entry> {
    known(options, ["env", "resolve", "version", "reveal", ...READ]);
    return this.#read(["configs", namespace, key], options, decode.entry);
  }

  /** Creates or changes an entry, at most once, however many attempts it takes. */
  async set(namespace: string, key: string, value: unknown, options: EntryOptions & WriteOptions = {}): Promise<Entry> {
    const document = { value: stored(value), ...membersOf(options, [...ENTRY, ...WRITE]) };
    return this.#write("PUT", ["configs", namespace, key], { document }, options, decode.entry);
  }

  /** Deletes an entry; `NotFound` when it is not there. Its history stays. */
  async delete(namespace: string, key: string, options: EnvOption & WriteOptions = {}): Promise<void> {
    return this.#delete(["configs", namespace, key], options, ["env", ...WRITE]);
  }

  /** Restores the value of an old version, as a new version. */
  async rollback(
    namespace: string,
    key: string,
    version: number,
    options: EnvOption & WriteOptions = {},
  ): Promise<Entry> {
    if (!Number.isInteger(version)) throw new TypeError("version: must be a whole number");
    const { env, ...document } = membersOf(options, ["env", ...WRITE]);
    const at = ["configs", namespace, key, "rollback", String(version)];
    return this.#write("POST", at, { params: { env }, document }, options, decode.entry);
  }

  /** Carries a transaction out, all or nothing. `dryRun` changes nothing, and an error says what would be wrong. */
  async commit(txn: Txn, options: OnceOptions & Optional<{ dryRun: boolean }> = {}): Promise<TxnResult> {
    const params = membersOf(options, ["dryRun", ...ONCE]);
    return this.#write("POST", ["txn"], { params, document: whole(txn).document() }, options, decode.txnResult);
  }

  /**
   * Stores a transaction as a change that waits for approvals; `comment` says why.
   * It has sets and deletes in one namespace and one environment, and no secrets.
   */
  async propose(txn: Txn, comment: string, options: OnceOptions = {}): Promise<Change> {
    const { namespace, env, document } = whole(txn).proposal();
    const content = { params: { env }, document: { ...document, comment } };
    return this.#write("POST", ["changes", namespace], content, known(options, ONCE), decode.change);
  }

  /**
   * Approves or declines the change with this id. The last missing approval carries it out.
   * `NotFound` when it is decided already, `VersionConflict` when it is outdated.
   */
  async decide(
    namespace: string,
    change: string,
    options: { readonly approve: boolean } & EnvOption & OnceOptions & Optional<{ comment: string }>,
  ): Promise<Change> {
    const { approve, env, comment } = known(options, ["approve", "env", "comment", ...ONCE]);
    // A text like "decline" must not approve.
    if (typeof approve !== "boolean") throw new TypeError("approve: must be true or false");
    const content = { params: { env }, document: { decision: approve ? "approve" : "decline", comment } };
    return this.#write("POST", ["changes", namespace, change], content, options, decode.change);
  }

  /** The change with this id, also for a while after its decision; `NotFound` when it is not there. */
  async change(namespace: string, change: string, options: EnvOption & ReadOptions = {}): Promise<Change> {
    return this.#read(["changes", namespace, change], known(options, ["env", ...READ]), decode.change);
  }

  /** A page of the changes that wait, by id. */
  async changes(namespace: string, options: EnvOption & PageOptions = {}): Promise<Page<Change>> {
    return this.#read(["changes", namespace], known(options, ["env", ...PAGE]), decode.page(decode.change));
  }

  /** A page of a namespace's entries in one environment, by key. */
  async list(namespace: string, options: EnvOption & PrefixOption & PageOptions = {}): Promise<Page<Entry>> {
    return this.#read(["configs", namespace], known(options, ["env", "prefix", ...PAGE]), decode.page(decode.entry));
  }

  /** A page of the namespaces that have entries. */
  async namespaces(options: PrefixOption & PageOptions = {}): Promise<Page<NamespaceCount>> {
    return this.#read(["namespaces"], known(options, ["prefix", ...PAGE]), decode.page(decode.namespaceCount));
  }

  /** A page of an entry's versions, the newest first, deletes included. */
  async history(namespace: string, key: string, options: EnvOption & PageOptions = {}): Promise<Page<Entry>> {
    known(options, ["env", ...PAGE]);
    return this.#read(["configs", namespace, key, "history"], options, decode.page(decode.entry));
  }

  /** The difference between two versions, or between the current values of two environments. */
  async diff(
    namespace: string,
    key: string,
    options: EnvOption &
      ReadOptions &
      Optional<{ fromVersion: number; toVersion: number; envFrom: string; envTo: string }> = {},
  ): Promise<Diff> {
    known(options, ["env", "fromVersion", "toVersion", "envFrom", "envTo", ...READ]);
    const { fromVersion, toVersion, ...others } = options;
    const params = { ...others, from: fromVersion, to: toVersion };
    return this.#read(["configs", namespace, key, "diff"], params, decode.diff);
  }

  /**
   * A whole namespace, or layers, as an application in one environment sees it, secrets masked unless `reveal`.
   * With the id of a `change` that waits: as it would be after that.
   */
  async resolve(
    namespace: string,
    options: EnvOption & ReadOptions & Optional<{ reveal: boolean; change: string }> = {},
  ): Promise<Resolved> {
    const { change } = known(options, ["env", "reveal", "change", ...READ]);
    // It would be left out, and the present would pass for the change.
    if (change === "") throw new InvalidOption("change: is empty; give the id of a change, or leave it out");
    return call(this.#core, api.reading(this.#core, ["resolve", namespace], options, api.asResolved));
  }

  /** Sets the JSON Schema (2020-12) that every later value of the key must meet. */
  async putSchema(namespace: string, key: string, schema: unknown, options: WriteOptions = {}): Promise<Schema> {
    const document = { schema: stored(schema, "schema"), ...membersOf(options, WRITE) };
    return this.#write("PUT", ["schemas", namespace, key], { document }, options, decode.schema);
  }

  /** The key's schema; `NotFound` when it has none. */
  async getSchema(namespace: string, key: string, options: ReadOptions = {}): Promise<Schema> {
    return this.#read(["schemas", namespace, key], known(options, READ), decode.schema);
  }

  /** A page of the namespace's schemas, by key. */
  async listSchemas(namespace: string, options: PrefixOption & PageOptions = {}): Promise<Page<Schema>> {
    return this.#read(["schemas", namespace], known(options, ["prefix", ...PAGE]), decode.page(decode.schema));
  }

  /** Removes the key's schema. */
  async deleteSchema(namespace: string, key: string, options: WriteOptions = {}): Promise<void> {
    return this.#delete(["schemas", namespace, key], options, WRITE);
  }

  /** All items of a listing, read as they are needed: `client.paginate((cursor) => client.list("n", { cursor }))`. */
  async *paginate<T>(listing: (cursor: string | null) => Promise<Page<T>>): AsyncIterableIterator<T> {
    let cursor: string | null = null;
    do {
      const page: Page<T> = await listing(cursor);
      if (cursor !== null && page.nextCursor === cursor) {
        throw new TypeError("paginate: the same page came again; give the listing its `cursor`");
      }
      yield* page.items;
      cursor = page.nextCursor;
    } while (cursor !== null);
  }

  /**
   * Every change once, in order, across reconnects; of all namespaces when none is given.
   * The first stream opens with the first `next`, and within the client's `timeoutMs` (`NotSent`). After that, the
   * watch waits for the cluster as long as it takes. It ends only by an error, such as `RevisionCompacted`.
   */
  watch(namespace?: string, options?: WatchOptions & { bookmarks?: false | undefined }): Watch<WatchEvent>;
  watch(namespace: string | undefined, options: WatchOptions): Watch<WatchEvent | Bookmark>;
  watch(namespace?: string, options: WatchOptions = {}): Watch<WatchEvent | Bookmark> {
    return new Watch(this.#core, namespace, options);
  }

  #read<T>(at: string[], options: CallOptions, decoder: decode.Decoder<T>): Promise<T> {
    return call(this.#core, api.reading(this.#core, at, options, bodyAs(decoder)));
  }

  #write<T>(method: "PUT" | "POST", at: string[], content: object, options: OnceOptions, decoder: decode.Decoder<T>) {
    return call(this.#core, api.writing(this.#core, method, at, content, options, bodyAs(decoder)));
  }

  #delete(at: string[], options: WriteOptions, names: string[]): Promise<void> {
    const params = membersOf(options, names);
    return call(this.#core, api.writing(this.#core, "DELETE", at, { params }, options, api.noContent));
  }
}
