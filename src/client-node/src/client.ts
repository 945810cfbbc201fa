// The API client.

import * as api from "./api.js";
import { bodyAs, ENTRY, fieldsOf, ONCE, PAGE, READ, START_ROLLOUT, stored, UPDATE_ROLLOUT, WRITE } from "./api.js";
import { call } from "./call.js";
import { identify } from "./copies.js";
import { Core } from "./core.js";
import * as decode from "./decode.js";
import { fromEnvironment } from "./environment.js";
import { InvalidOption } from "./errors.js";
import type { Bookmark, Change, Diff, Entry, NamespaceCount, Page, Resolved } from "./models.js";
import type { Rollout, RolloutResult, Schema, TxnResult, WatchEvent } from "./models.js";
import { checkOptions } from "./options.js";
import type { CallOptions, EntryOptions, EnvOption, OnceOptions, Optional, Options } from "./options.js";
import type { ForceOption, PageOptions, ProposeOption, ReadOptions, StartRolloutOptions } from "./options.js";
import type { UpdateRolloutOptions, WatchOptions, WriteOptions } from "./options.js";
import { checkTxn, type Txn } from "./txn.js";
import { Watch } from "./watch.js";

type PrefixOption = Optional<{ prefix: string }>;

/** API client for LLM Config Manager. Create one instance and share it across your application. */
export class Client {
  readonly #core: Core;

  /**
   * Creates a client. Connections are opened on first use.
   *
   * @param endpoints - HTTP addresses of one or more nodes, as an array or a comma-separated string. If omitted,
   * the client reads `LLM_CONFIG_ENDPOINTS` and the CLI's token variables.
   */
  constructor(endpoints?: string | readonly string[], options: Options = {}) {
    this.#core = endpoints === undefined ? new Core(...fromEnvironment(options)) : new Core(endpoints, options);
  }

  /** @internal */
  get core(): Core {
    return this.#core;
  }

  /** The highest revision this client has seen. Pass it as `minRevision` to read your writes from another client. */
  get revision(): number {
    return this.#core.revision;
  }

  /** Closes all connections. In-flight requests and watches fail. Live configs keep serving their last values. */
  close(): void {
    this.#core.close();
  }

  /**
   * Retrieves an entry. Throws `NotFound` if it doesn't exist.
   *
   * Set `resolve` to include values inherited from other environments and layers, `version` to
   * retrieve an earlier version, or `reveal` to return a secret in plaintext.
   */
  async get(
    namespace: string,
    key: string,
    options: EnvOption & ReadOptions & Optional<{ resolve: boolean; version: number; reveal: boolean }> = {},
  ): Promise<Entry> {
    checkOptions(options, ["env", "resolve", "version", "reveal", ...READ]);
    return this.#read(["configs", namespace, key], options, decode.entry);
  }

  /** Creates or updates an entry. The write is applied at most once, even if the request is retried. */
  async set(
    namespace: string,
    key: string,
    value: unknown,
    options: EntryOptions & WriteOptions & Optional<{ keepMetadata: boolean }> = {},
  ): Promise<Entry> {
    const document = { value: stored(value), ...fieldsOf(options, [...ENTRY, ...WRITE, "keepMetadata"]) };
    return this.#write("PUT", ["configs", namespace, key], { document }, options, decode.entry);
  }

  /** Deletes an entry but keeps its history. Throws `NotFound` if it doesn't exist. */
  async delete(namespace: string, key: string, options: EnvOption & WriteOptions = {}): Promise<void> {
    return this.#delete(["configs", namespace, key], options, ["env", ...WRITE]);
  }

  /** Rolls an entry back by saving the value from an earlier version as a new version. */
  async rollback(
    namespace: string,
    key: string,
    version: number,
    options: EnvOption & WriteOptions = {},
  ): Promise<Entry> {
    if (!Number.isInteger(version)) throw new TypeError("version: must be an integer");
    const { env, ...document } = fieldsOf(options, ["env", ...WRITE]);
    const path = ["configs", namespace, key, "rollback", String(version)];
    return this.#write("POST", path, { params: { env }, document }, options, decode.entry);
  }

  /** Commits a transaction atomically. Set `dryRun` to check it for errors without applying it. */
  async commit(txn: Txn, options: OnceOptions & Optional<{ dryRun: boolean }> = {}): Promise<TxnResult> {
    const params = fieldsOf(options, ["dryRun", ...ONCE]);
    return this.#write("POST", ["txn"], { params, document: checkTxn(txn).document() }, options, decode.txnResult);
  }

  /**
   * Submits a transaction as a proposal that requires approval. Use `comment` to explain the
   * reason.
   *
   * The transaction can only contain sets and deletes in a single namespace and environment, and
   * can't contain secrets.
   */
  async propose(txn: Txn, comment: string, options: OnceOptions = {}): Promise<Change> {
    const { namespace, env, document } = checkTxn(txn).proposal();
    const content = { params: { env }, document: { ...document, comment } };
    return this.#write("POST", ["changes", namespace], content, checkOptions(options, ONCE), decode.change);
  }

  /**
   * Approves or rejects a proposal. The proposal is applied as soon as it has all required
   * approvals.
   *
   * Throws `NotFound` if the proposal is already closed, or `VersionConflict` if it is outdated.
   */
  async decide(
    namespace: string,
    change: string,
    options: { readonly approve: boolean } & EnvOption & OnceOptions & Optional<{ comment: string }>,
  ): Promise<Change> {
    const { approve, env, comment } = checkOptions(options, ["approve", "env", "comment", ...ONCE]);
    // Require a boolean so that a truthy string such as "decline" doesn't approve the proposal.
    if (typeof approve !== "boolean") throw new TypeError("approve: must be true or false");
    const content = { params: { env }, document: { decision: approve ? "approve" : "decline", comment } };
    return this.#write("POST", ["changes", namespace, change], content, options, decode.change);
  }

  /** Retrieves a proposal by ID, including recently closed proposals. Throws `NotFound` if it doesn't exist. */
  async change(namespace: string, change: string, options: EnvOption & ReadOptions = {}): Promise<Change> {
    return this.#read(["changes", namespace, change], checkOptions(options, ["env", ...READ]), decode.change);
  }

  /**
   * Returns a page of the pending proposals in a namespace and environment, sorted by ID.
   *
   * Without `namespace`, lists all namespaces, and all environments unless `env` is set.
   * Set `includeInherited` to add the proposals in the environments that `env` inherits from.
   */
  async changes(
    namespace?: string,
    options: EnvOption & PageOptions & Optional<{ includeInherited: boolean }> = {},
  ): Promise<Page<Change>> {
    const path = namespace === undefined ? ["changes"] : ["changes", namespace];
    return this.#read(path, checkOptions(options, ["env", "includeInherited", ...PAGE]), decode.page(decode.change));
  }

  /** Starts a rollout of `value`. Throws `RolloutConflict` if the entry already has one. */
  async startRollout(
    namespace: string,
    key: string,
    value: unknown,
    options: StartRolloutOptions = {},
  ): Promise<RolloutResult> {
    return this.#writeRollout([namespace, key, "start"], options, START_ROLLOUT, { value: stored(value) });
  }

  /**
   * Retrieves an entry's most recent rollout, or the rollout with the specified ID.
   *
   * Throws `NotFound` if it doesn't exist. Ended rollouts remain available for a limited time.
   */
  async getRollout(
    namespace: string,
    key: string,
    options: EnvOption & ReadOptions & Optional<{ id: number }> = {},
  ): Promise<Rollout> {
    return this.#read(["rollouts", namespace, key], checkOptions(options, ["env", "id", ...READ]), decode.rollout);
  }

  /**
   * Returns a page of running and paused rollouts.
   *
   * By default, all namespaces and environments are listed. Set `ended` to list the last ended
   * rollout of each entry instead, newest first. Set `includeInherited` to add the rollouts that
   * `env` inherits.
   */
  async listRollouts(
    namespace?: string,
    options: PageOptions & Optional<{ env: string; ended: boolean; includeInherited: boolean }> = {},
  ): Promise<Page<Rollout>> {
    // An empty name would be dropped from the query and silently select all namespaces.
    if (namespace !== undefined && (typeof namespace !== "string" || !namespace)) {
      throw new InvalidOption("namespace: must be a non-empty string; pass undefined to list all namespaces");
    }
    const params = { ...checkOptions(options, ["env", "ended", "includeInherited", ...PAGE]), namespace };
    return this.#read(["rollouts"], params, decode.page(decode.rollout));
  }

  /**
   * Raises a rollout's percentage to its next step, or to `percent`.
   *
   * Unless `force` is set, throws `RolloutConflict` if the rollout is paused or a client rejects
   * the candidate.
   */
  async advanceRollout(
    namespace: string,
    key: string,
    options: UpdateRolloutOptions & ForceOption & ProposeOption & Optional<{ percent: number }> = {},
  ): Promise<RolloutResult> {
    return this.#writeRollout([namespace, key, "advance"], options, ["percent", "force", "propose", ...UPDATE_ROLLOUT]);
  }

  /** Stops a rollout's timed steps. Users who have the candidate keep it. */
  async pauseRollout(namespace: string, key: string, options: UpdateRolloutOptions = {}): Promise<RolloutResult> {
    return this.#writeRollout([namespace, key, "pause"], options, UPDATE_ROLLOUT);
  }

  /**
   * Resumes a paused rollout.
   *
   * Throws `RolloutConflict` if a client rejects the candidate, or if the stable value has changed
   * and `force` is not set. The rest of the rollout ignores the clients that use `ignoredTokens`, a
   * list of token names or IDs.
   */
  async resumeRollout(
    namespace: string,
    key: string,
    options: UpdateRolloutOptions & ForceOption & Optional<{ ignoredTokens: readonly string[] }> = {},
  ): Promise<RolloutResult> {
    return this.#writeRollout([namespace, key, "resume"], options, ["force", "ignoredTokens", ...UPDATE_ROLLOUT]);
  }

  /**
   * Writes the candidate to the entry and ends the rollout.
   *
   * Unless `force` is set, throws `RolloutConflict` if the rollout is paused or a client rejects
   * the candidate.
   */
  async promoteRollout(
    namespace: string,
    key: string,
    options: UpdateRolloutOptions & ForceOption & ProposeOption = {},
  ): Promise<RolloutResult> {
    return this.#writeRollout([namespace, key, "promote"], options, ["force", "propose", ...UPDATE_ROLLOUT]);
  }

  /** Returns all users to the stable value and ends the rollout. */
  async abortRollout(
    namespace: string,
    key: string,
    options: UpdateRolloutOptions & ProposeOption = {},
  ): Promise<RolloutResult> {
    return this.#writeRollout([namespace, key, "abort"], options, ["propose", ...UPDATE_ROLLOUT]);
  }

  /** Returns a page of the entries in a namespace and environment, sorted by key. */
  async list(namespace: string, options: EnvOption & PrefixOption & PageOptions = {}): Promise<Page<Entry>> {
    checkOptions(options, ["env", "prefix", ...PAGE]);
    return this.#read(["configs", namespace], options, decode.page(decode.entry));
  }

  /** Returns a page of non-empty namespaces. */
  async namespaces(options: PrefixOption & PageOptions = {}): Promise<Page<NamespaceCount>> {
    return this.#read(["namespaces"], checkOptions(options, ["prefix", ...PAGE]), decode.page(decode.namespaceCount));
  }

  /** Returns a page of an entry's versions, newest first. Deletions are included. */
  async history(namespace: string, key: string, options: EnvOption & PageOptions = {}): Promise<Page<Entry>> {
    checkOptions(options, ["env", ...PAGE]);
    return this.#read(["configs", namespace, key, "history"], options, decode.page(decode.entry));
  }

  /** Compares two versions of an entry, or its current values in two environments. */
  async diff(
    namespace: string,
    key: string,
    options: EnvOption &
      ReadOptions &
      Optional<{ fromVersion: number; toVersion: number; envFrom: string; envTo: string }> = {},
  ): Promise<Diff> {
    checkOptions(options, ["env", "fromVersion", "toVersion", "envFrom", "envTo", ...READ]);
    const { fromVersion, toVersion, ...rest } = options;
    const params = { ...rest, from: fromVersion, to: toVersion };
    return this.#read(["configs", namespace, key, "diff"], params, decode.diff);
  }

  /**
   * Returns the effective configuration of a namespace, or a list of layers, in an environment.
   *
   * Secrets are masked unless `reveal` is set. Set `change` to the ID of a pending proposal to
   * preview the result of applying it.
   */
  async resolve(
    namespace: string,
    options: EnvOption & ReadOptions & Optional<{ reveal: boolean; change: string }> = {},
  ): Promise<Resolved> {
    const { change } = checkOptions(options, ["env", "reveal", "change", ...READ]);
    // An empty ID would be dropped from the query, and the caller would mistake the current values
    // for a preview.
    if (change === "") throw new InvalidOption("change: must not be empty; pass a proposal ID or omit the option");
    return call(this.#core, api.readRequest(this.#core, ["resolve", namespace], options, api.asResolved));
  }

  /** Sets the JSON Schema (2020-12 or draft-07) used to validate future writes to a key. */
  async putSchema(namespace: string, key: string, schema: unknown, options: WriteOptions = {}): Promise<Schema> {
    const document = { schema: stored(schema, "schema"), ...fieldsOf(options, WRITE) };
    return this.#write("PUT", ["schemas", namespace, key], { document }, options, decode.schema);
  }

  /** Retrieves the schema for a key. Throws `NotFound` if the key has no schema. */
  async getSchema(namespace: string, key: string, options: ReadOptions = {}): Promise<Schema> {
    return this.#read(["schemas", namespace, key], checkOptions(options, READ), decode.schema);
  }

  /** Returns a page of the schemas in a namespace, sorted by key. */
  async listSchemas(namespace: string, options: PrefixOption & PageOptions = {}): Promise<Page<Schema>> {
    return this.#read(["schemas", namespace], checkOptions(options, ["prefix", ...PAGE]), decode.page(decode.schema));
  }

  /** Deletes the schema for a key. */
  async deleteSchema(namespace: string, key: string, options: WriteOptions = {}): Promise<void> {
    return this.#delete(["schemas", namespace, key], options, WRITE);
  }

  /**
   * Iterates over all results of a list method, fetching more pages as needed.
   *
   * @example
   * for await (const entry of client.paginate((cursor) => client.list("shop", { cursor }))) console.log(entry.key);
   */
  async *paginate<T>(listing: (cursor: string | null) => Promise<Page<T>>): AsyncIterableIterator<T> {
    let cursor: string | null = null;
    do {
      const page: Page<T> = await listing(cursor);
      if (cursor !== null && page.nextCursor === cursor) {
        throw new TypeError("paginate: received the same page twice; pass `cursor` to the list method");
      }
      yield* page.items;
      cursor = page.nextCursor;
    } while (cursor !== null);
  }

  /**
   * Watches a namespace for changes, or all namespaces if `namespace` is omitted. Each change is
   * delivered exactly once and in order, even across reconnects.
   *
   * The watch connects on the first call to `next`, and throws `NotSent` if it can't connect within
   * the client's `timeoutMs`. After that, it reconnects indefinitely until it is closed or hits a
   * non-retryable error such as `RevisionCompacted`.
   */
  watch(namespace?: string, options?: WatchOptions & { bookmarks?: false | undefined }): Watch<WatchEvent>;
  watch(namespace: string | undefined, options: WatchOptions): Watch<WatchEvent | Bookmark>;
  watch(namespace?: string, options: WatchOptions = {}): Watch<WatchEvent | Bookmark> {
    return new Watch(this.#core, namespace, options);
  }

  #read<T>(path: string[], options: CallOptions, decoder: decode.Decoder<T>): Promise<T> {
    return call(this.#core, api.readRequest(this.#core, path, options, bodyAs(decoder)));
  }

  #write<T>(method: "PUT" | "POST", path: string[], content: object, options: OnceOptions, decoder: decode.Decoder<T>) {
    return call(this.#core, api.writeRequest(this.#core, method, path, content, options, bodyAs(decoder)));
  }

  #writeRollout(path: string[], options: OnceOptions, names: string[], fields: object = {}): Promise<RolloutResult> {
    const { env, ...document } = fieldsOf(options, names);
    const content = { params: { env }, document: { ...fields, ...document } };
    return this.#write("POST", ["rollouts", ...path], content, options, decode.rolloutResult);
  }

  #delete(path: string[], options: WriteOptions, names: string[]): Promise<void> {
    const params = fieldsOf(options, names);
    return call(this.#core, api.writeRequest(this.#core, "DELETE", path, { params }, options, api.noContent));
  }
}

identify({ Client });
