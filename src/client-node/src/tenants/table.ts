// Tracks each tenant's entries and last valid state, and caches a bounded number of snapshots.
//
// Applying a change only replaces references. A tenant is *checked* (parsed) later, by its next read
// or by the sweep.

import type { ParseError } from "../errors.js";
import type { Values } from "../json.js";
import { Parser, RejectedUpdate, Snapshot, Snapshots } from "../snapshot.js";
import { changed, Changes, EMPTY, Layer, Pattern, SHARED, TenantState } from "./layers.js";
import type { Saved } from "./saved.js";

/** Limit for the estimated size of all cached snapshots. */
const CACHE_BYTES_MAX = 16 << 20;
/**
 * Beyond this number of tenants, a new tenant only stays in the cache with the probability `ADMISSION_RATE`, which
 * favors frequently read tenants. V8 frees short-lived snapshots quickly, but lets the heap grow severalfold if most
 * snapshots stay for a while.
 */
const ALWAYS_CACHED_TENANTS = 64;
const ADMISSION_RATE = 1 / 16;
const SNAPSHOT_BYTES = 1000;
/** Includes the heap that V8 reserves for garbage. */
const KEY_BYTES = 500;
/** Number of earlier shared states to try for a tenant that rejects the newest one. */
const HISTORY_MAX = 16;

interface Tenant {
  readonly own: Layer;
  valid: TenantState | undefined;
  /** The first generation of the shared layers that hasn't been checked with `own`. */
  uncheckedGeneration: number;
  /** The rejected candidates of `valid`, if known. */
  rejectedKeys?: readonly string[] | undefined;
}

interface Cached<T> {
  readonly snapshots: Snapshots<T>;
  readonly snapshotBytes: number;
  /** The number of snapshots included in the cache's total size. */
  count: number;
}

export class Table<T> {
  readonly tenants = new Map<string, Tenant>();
  shared = EMPTY;
  revision = 0;
  cluster = "";
  source: Snapshot["source"] = "cluster";
  /** Counts the changes to the shared layers. */
  #generation = 0;
  /** The states of the previous generations, newest first. */
  #history: TenantState[] = [];
  #sweptGeneration = -1;
  #sweptRevision = 0;
  /** Tenants whose own entries have changed since the sweep last checked them. */
  readonly #unswept = new Set<string>();
  /** `isStale` is set if the tenant is being served an earlier state. */
  readonly #rejections = new Map<string, { rejection: RejectedUpdate; isStale: boolean }>();
  readonly #newlyRejected = new Set<string>();
  readonly #cache = new Map<string, Cached<T>>();
  #cacheBytes = 0;
  /** A tenant that is only cached until the next cache miss. */
  #transient: string | undefined;

  constructor(readonly pattern: Pattern, private readonly parser: Parser<T>) {}

  get isEmpty(): boolean {
    return this.shared === EMPTY && this.tenants.size <= 1;
  }

  get needsSweep(): boolean {
    return this.#unswept.size > 0 || this.#sweptGeneration !== this.#generation;
  }

  /** The revision up to which all tenants have been checked. */
  get checkedRevision(): number {
    return this.needsSweep ? this.#sweptRevision : this.revision;
  }

  /** Returns a tenant's last valid snapshot. Throws `ParseError` if there is none. */
  snapshot(tenant: string, target: string | undefined): Snapshot<T> {
    const name = this.tenants.has(tenant) ? tenant : SHARED;
    const cached = this.#cache.get(name) ?? this.#load(name);
    const snapshot = cached.snapshots.of(target);
    this.#cacheBytes += (cached.snapshots.size - cached.count) * cached.snapshotBytes;
    cached.count = cached.snapshots.size;
    while (this.#cacheBytes > CACHE_BYTES_MAX && this.#cache.size > 1) this.#evict(this.#cache.keys().next().value!);
    return snapshot;
  }

  /** Applies changes atomically. If `replace` is set, all other entries are deleted. */
  apply(changes: Changes, revision: number, cluster: string, replace: boolean): void {
    this.#sweptRevision = cluster === this.cluster ? this.checkedRevision : 0;
    const layers = new Map<string, Layer>();
    for (const name of new Set([...changes.keys(), ...(replace ? this.tenants.keys() : [])])) {
      if (name === SHARED) continue;
      const before = this.tenants.get(name)?.own ?? EMPTY;
      const after = changed(before, changes.get(name), replace);
      if (after === before) continue;
      layers.set(name, after);
      // An invalid value must not hide an earlier valid change, such as a rollback.
      this.#check(this.tenants.has(name) ? name : SHARED);
    }
    const shared = changed(this.shared, changes.get(SHARED), replace);
    if (shared !== this.shared || cluster !== this.cluster || this.source === "cache") {
      this.#cache.clear();
      this.#cacheBytes = 0;
      this.#history = [this.#state(EMPTY), ...this.#history].slice(0, HISTORY_MAX);
      this.#generation++;
      this.shared = shared;
    }
    Object.assign(this, { revision, cluster, source: "cluster" });
    const uncheckedGeneration = this.#generation;
    if (!this.tenants.has(SHARED)) this.tenants.set(SHARED, { own: EMPTY, valid: undefined, uncheckedGeneration });
    for (const [name, own] of layers) {
      this.#evict(name);
      this.#unswept.add(name);
      if (own !== EMPTY) {
        const { valid } = this.tenants.get(name) ?? this.tenants.get(SHARED)!;
        this.tenants.set(name, { own, valid, uncheckedGeneration });
      } else {
        this.tenants.delete(name);
        this.#rejections.delete(name);
      }
    }
  }

  /** Checks the tenants that earlier changes have affected, and yields after each tenant. */
  *sweep(): Generator<void> {
    const [revision, cluster, generation] = [this.revision, this.cluster, this.#generation];
    for (const name of [...this.#unswept, ...(generation === this.#sweptGeneration ? [] : this.tenants.keys())]) {
      this.#check(name);
      this.#unswept.delete(name);
      yield;
    }
    this.#sweptGeneration = generation;
    if (generation === this.#generation) this.#history = [];
    if (cluster === this.cluster) this.#sweptRevision = revision;
  }

  /** Returns each rejection with its tenant and the revision that the tenant is served. */
  rejections(): { tenant: string; error: ParseError; problem: string; revision: number }[] {
    return [...this.#rejections].flatMap(([tenant, { rejection: { error, problem }, isStale }]) => {
      const { valid } = this.tenants.get(tenant)!;
      // The application's type may require a key that only tenants set.
      if (!valid && tenant === SHARED) return [];
      const validRevision = valid?.cluster === this.cluster ? valid.revision : 0;
      return { tenant, error, problem, revision: isStale ? validRevision : this.checkedRevision };
    });
  }

  /** Returns the errors that have appeared since the last call, sorted by tenant. */
  takeNewErrors(): [string, ParseError][] {
    const names = [...this.#newlyRejected].filter((name) => this.#rejections.has(name)).sort();
    this.#newlyRejected.clear();
    return names.map((name) => [name, this.#error(name)]);
  }

  /** Returns an error if no tenant has valid values. */
  startError(): ParseError | undefined {
    for (const [name, tenant] of this.tenants) {
      this.#check(name);
      if (tenant.valid) return undefined;
    }
    return this.#error([...this.#rejections.keys()].sort().at(-1)!);
  }

  /** Fills a new table from the cache file. */
  restore({ tenants, ...state }: Saved): void {
    Object.assign(this, state, { source: "cache" });
    for (const [name, { own, valid }] of tenants) this.tenants.set(name, { own, valid, uncheckedGeneration: 0 });
  }

  #error(name: string): ParseError {
    return this.#rejections.get(name)!.rejection.error;
  }

  #state(own: Layer): TenantState {
    return { own, shared: this.shared, revision: this.revision, cluster: this.cluster };
  }

  #read(state: TenantState, rejectedKeys?: readonly string[], lastGood = (): Values | undefined => undefined) {
    return Snapshots.read(this.pattern.resolve(state), this.source, this.parser, lastGood, rejectedKeys);
  }

  /** Updates a tenant's valid state and rejection. Returns the snapshots if it built any. */
  #check(name: string): Snapshots<T> | undefined {
    const tenant = this.tenants.get(name);
    if (!tenant || tenant.uncheckedGeneration > this.#generation) return undefined;
    const state = this.#state(tenant.own);
    const result = this.parser.parse && this.#read(state, undefined, () => this.#fallBack(tenant));
    tenant.uncheckedGeneration = this.#generation + 1;
    if (result instanceof RejectedUpdate) {
      this.#record(name, result, true);
      return undefined;
    }
    tenant.valid = state;
    tenant.rejectedKeys = result?.rejectedKeys ?? [];
    this.#record(name, result?.rejection, false);
    return result;
  }

  /** Selects the tenant's newest earlier state that parses, and returns its stable values. */
  #fallBack(tenant: Tenant): Values | undefined {
    const skipped = this.#history.slice(0, this.#generation - tenant.uncheckedGeneration);
    // Parse `valid` too, because a different application version may have saved it.
    const states = [...skipped.map((state) => ({ ...state, own: tenant.own })), tenant.valid];
    tenant.valid = tenant.rejectedKeys = undefined;
    for (const state of states) {
      const result = state && this.#read(state, []);
      if (!(result instanceof Snapshots)) continue;
      tenant.valid = state;
      return result.stable.values;
    }
    return undefined;
  }

  #record(name: string, rejection: RejectedUpdate | undefined, isStale: boolean): void {
    const before = this.#rejections.get(name)?.rejection;
    this.#rejections.delete(name);
    if (!rejection) return;
    this.#rejections.set(name, { rejection, isStale });
    const isNew = before?.error.detail !== rejection.error.detail;
    if (isNew && (name !== SHARED || this.tenants.get(name)!.valid)) this.#newlyRejected.add(name);
  }

  #load(name: string): Cached<T> {
    const checked = this.#check(name);
    const tenant = this.tenants.get(name)!;
    if (!tenant.valid) throw this.#error(name);
    const snapshots = checked ?? this.#read(tenant.valid, tenant.rejectedKeys);
    if (snapshots instanceof RejectedUpdate) throw snapshots.error;
    tenant.rejectedKeys = snapshots.rejectedKeys;
    const { own, shared } = tenant.valid;
    const sharedCopies = (this.parser.parse ? 1 : 0) + (shared === this.shared ? 0 : 1);
    const textBytes = 2 * own.length + sharedCopies * shared.length;
    const snapshotBytes = SNAPSHOT_BYTES + KEY_BYTES * Object.keys(snapshots.stable.values).length + textBytes;
    const cached = { snapshots, snapshotBytes, count: 0 };
    if (this.#transient !== undefined) this.#evict(this.#transient);
    this.#transient = this.#cache.size >= ALWAYS_CACHED_TENANTS && Math.random() > ADMISSION_RATE ? name : undefined;
    this.#cache.set(name, cached);
    return cached;
  }

  #evict(name: string): void {
    const cached = this.#cache.get(name);
    if (cached) this.#cacheBytes -= cached.count * cached.snapshotBytes;
    this.#cache.delete(name);
  }
}
