// Loads and watches all tenants, sweeps them after changes, and writes the cache file. The watch,
// the sweep and the cache writer run concurrently, so that changes never wait.

import { readRequest } from "../api.js";
import { call } from "../call.js";
import { numberIn } from "../core.js";
import { decode, entry, page } from "../decode.js";
import { RevisionCompacted } from "../errors.js";
import { type ReadLimits, Syncer } from "../follow.js";
import type { HttpResponse } from "../http.js";
import { now } from "../scope.js";
import type { Changes } from "./layers.js";
import { decodeSaved, encodeSaved } from "./saved.js";
import type { TenantView } from "./view.js";

const PAGE_ENTRIES = 1000;
/** Compaction or a restore between two pages invalidates the cursor. */
const LOAD_ATTEMPTS = 3;
/** A sweep yields to the event loop after this time. */
const SWEEP_SLICE_MS = 5;
/** Minimum time between writes of the cache file, which contains all tenants. */
const SAVE_INTERVAL_MS = 30_000;

interface Update {
  readonly changes: Changes;
  readonly revision: number;
  readonly cluster: string;
  readonly ageMs: number;
}

function asPage({ body, headers }: HttpResponse) {
  const [cluster, ageMs] = [headers["x-config-cluster"] ?? "", numberIn(headers, "x-config-staleness-ms") ?? 0];
  return { ...decode(page(entry), body), cluster, ageMs };
}

export class TenantSyncer<T> extends Syncer<TenantView<T>> {
  #needsSave = false;
  #savedAt = -Infinity;

  protected async loadInitial(startTimeoutMs: number | undefined): Promise<void> {
    const { view, view: { table } } = this;
    const cached = await this.cache?.read(decodeSaved).catch((error) => void view.failed("cache", error));
    if (cached) {
      table.restore(cached.state);
      view.confirm(table.revision, now() - cached.ageMs);
    }
    await this.firstRead((limits) => this.#load(undefined, limits), startTimeoutMs, cached?.state);
    if (table.isEmpty && table.cluster) view.warnAboutEmpty();
    await this.#sweep();
    view.retireFallback();
    const error = !view.fallback && table.startError();
    if (error) throw view.errors.get("link") ?? error;
    view.announceNewErrors();
    await this.#save();
  }

  protected override async run(): Promise<void> {
    const { view } = this;
    const sweeping = this.#whenever(() => view.table.needsSweep, async () => {
      await this.#sweep();
      view.announceNewErrors();
      this.reporter?.changed();
    });
    const saving = this.#whenever(() => this.#needsSave, async () => {
      await this.scope.sleep(this.#savedAt + SAVE_INTERVAL_MS - now());
      await this.#save();
    });
    // The two loops reject if they are stopped while they sleep.
    await Promise.allSettled([super.run(), sweeping, saving]);
    await this.#save();
  }

  /** Runs `step` while `isDue` returns true, and otherwise waits for the next change. */
  async #whenever(isDue: () => boolean, step: () => Promise<void>): Promise<void> {
    let wake = () => {};
    this.view.waiters.add(() => wake());
    while (!this.view.closed) await (isDue() ? step() : new Promise<void>((resolve) => (wake = resolve)));
  }

  protected async watch(): Promise<void> {
    const { view, view: { table } } = this;
    let changes: Changes = new Map();
    let [isSynced, hasSecret] = [false, false];
    for await (const { event: { entry, revision }, isLast, wantsReport } of this.openWatch()) {
      this.watchScope.check();
      if (!isSynced || view.lost) {
        if (!isSynced || entry) await this.#catchUp(revision);
        isSynced = true;
      } else if (revision <= table.revision) {
        view.confirmUnchanged(revision);
      } else {
        if (entry) {
          table.pattern.collect(changes, entry);
          hasSecret ||= entry.secret && !entry.deleted;
          if (!isLast) continue;
        }
        // Events don't include secret values.
        if (changes.size > 0 && hasSecret && view.reveal) await this.#catchUp(revision);
        else this.#apply({ changes, revision, cluster: table.cluster, ageMs: 0 });
        [changes, hasSecret] = [new Map(), false];
      }
      if (wantsReport) this.reporter?.requested(revision);
      this.recordMessage();
    }
  }

  /** Loads the changes up to at least `revision`, or all entries if that isn't possible. */
  async #catchUp(revision: number): Promise<void> {
    const { table } = this.view;
    const minRevision = this.minRevision(revision);
    if (table.source === "cluster" && table.cluster === this.core.cluster) {
      try {
        const update = await this.#fetch({ minRevision, afterRevision: table.revision });
        if (update.cluster === table.cluster) return this.#apply(update);
      } catch (error) {
        if (!(error instanceof RevisionCompacted)) throw error;
      }
    }
    await this.#load(minRevision);
  }

  /** Replaces all entries, unless the cluster was replaced by an empty one. */
  async #load(minRevision: number | undefined, limits?: ReadLimits): Promise<void> {
    const { view, view: { table } } = this;
    let update: Update | undefined;
    for (let attempt = 1; !update; attempt++) {
      try {
        update = await this.#fetch({ minRevision }, limits);
      } catch (error) {
        if (!(error instanceof RevisionCompacted) || attempt === LOAD_ATTEMPTS) throw error;
      }
    }
    if (update.changes.size > 0 || update.cluster === table.cluster || table.isEmpty) return this.#apply(update, true);
    view.lost = view.dataLoss(update.revision);
    view.failed("state", view.lost.error);
    this.reporter?.changed();
  }

  /** Returns the entries of all pages, which are consistent at the last page's revision. */
  async #fetch(firstPage: object, { timeoutMs, failFast }: ReadLimits = {}): Promise<Update> {
    const { core, view } = this;
    const changes: Changes = new Map();
    for (let position = firstPage; ; ) {
      const options = { env: view.env, reveal: view.reveal, limit: PAGE_ENTRIES, timeoutMs, ...position };
      const request = readRequest(core, ["tenants", view.namespace], options, asPage);
      const { items, nextCursor, ...metadata } = await call(core, { ...request, failFast, scope: this.watchScope });
      for (const item of items) view.table.pattern.collect(changes, item);
      if (nextCursor === null) {
        view.clear("link");
        return { changes, ...metadata };
      }
      position = { cursor: nextCursor };
    }
  }

  #apply({ changes, revision, cluster, ageMs }: Update, replace = false): void {
    this.view.apply(changes, revision, cluster, replace);
    if (this.cache && (replace || changes.size > 0)) this.#needsSave = true;
    this.view.confirm(revision, now() - ageMs);
  }

  async #sweep(): Promise<void> {
    let deadline = now() + SWEEP_SLICE_MS;
    for (const _ of this.view.table.sweep()) {
      if (now() < deadline) continue;
      await this.scope.sleep(0);
      deadline = now() + SWEEP_SLICE_MS;
    }
  }

  async #save(): Promise<void> {
    const { view, cache } = this;
    if (!cache || !this.#needsSave) return;
    this.#needsSave = false;
    this.#savedAt = now();
    try {
      await cache.write(encodeSaved(view.table), view.table.cluster, now() - view.confirmedAt);
      view.clear("cache");
    } catch (error) {
      this.#needsSave = true;
      view.failed("cache", this.wrapError(error));
    }
  }
}
