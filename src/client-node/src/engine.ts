// Applies watch events to a live config. Single-namespace and multi-tenant configs share this loop, and
// differ in how they load and store their entries.

import { bodyAs, readRequest } from "./api.js";
import { call, type Request } from "./call.js";
import { entry } from "./decode.js";
import { environmentsOf, type Item } from "./entries.js";
import { Syncer } from "./follow.js";
import type { HttpResponse } from "./http.js";
import type { Entry } from "./models.js";
import type { Status } from "./status.js";

/** A revision that needs more values than this causes a reload. */
const FETCHES_MAX = 16;
/** Asks the server to identify overridden entries, and to omit the values that aren't needed yet. */
export const OVERRIDDEN = { "x-config-overridden": "true" };

export abstract class Engine<V extends Status<any>> extends Syncer<V> {
  /** The revision of the latest entries, even if they failed to parse. */
  protected abstract get revision(): number;

  /** Replaces all entries with those of `revision` or later. */
  protected abstract load(revision: number): Promise<void>;

  /** Like `load`, but avoids transferring entries that haven't changed. */
  protected abstract catchUp(revision: number): Promise<void>;

  /** Applies the changes of a revision atomically. Returns false if a reload is required instead. */
  protected abstract applyRevision(changed: readonly Entry[], revision: number): Promise<boolean>;

  /** Records that nothing changed up to `revision`. */
  protected abstract confirmUnchanged(revision: number): void;

  protected async watch(): Promise<void> {
    const environments = environmentsOf(this.view.env);
    // Entries are buffered until the last event of their revision arrives.
    const changed: Entry[] = [];
    let isSynced = false;
    for await (const { event: { entry, revision }, isLast, wantsReport } of this.openWatch()) {
      this.watchScope.check();
      if (!isSynced) {
        await this.catchUp(revision);
        isSynced = true;
      } else if (revision <= this.revision) {
        this.confirmUnchanged(revision);
      } else {
        if (entry && environments.includes(entry.env)) changed.push(entry);
        if (entry && isLast === false) continue;
        // Version 0.2 servers don't mark the last event of a revision.
        const isWhole = !entry || isLast === true;
        await this.#change(changed.splice(0), revision, isWhole);
      }
      if (wantsReport) this.reporter?.requested(revision);
      this.recordMessage();
    }
  }

  async #change(changed: readonly Entry[], revision: number, isWhole: boolean): Promise<void> {
    if (changed.length === 0) {
      if (isWhole) this.confirmUnchanged(revision);
      return;
    }
    if (isWhole && (await this.applyRevision(changed, revision))) return;
    await this.watchScope.sleep(this.jitter());
    await this.load(revision);
  }

  /** Fetches the unknown values that `revision` needs. Returns undefined if a reload is required instead. */
  protected async fetchUnknown(items: readonly Item[], revision: number): Promise<Entry[] | undefined> {
    if (items.length === 0) return [];
    if (items.length > FETCHES_MAX) return undefined;
    const { core, view, watchScope: scope } = this;
    const fetching = items.map(({ layer, env, key, version, unknown }) => {
      // An inherited `reveal` permission only covers secrets.
      const reveal = view.reveal && unknown !== "plain";
      const options = { env, version, reveal, minRevision: this.minRevision(revision), timeoutMs: undefined };
      const request = readRequest(core, ["configs", layer || view.namespace, key], options, bodyAs(entry));
      return this.read(request);
    });
    const { cluster } = core;
    const entries = await Promise.all(fetching).catch(() => undefined);
    scope.check();
    // A version is masked once its entry becomes a secret, and a restore reuses versions.
    const isMasked = entries?.some(({ secret }, index) => secret && items[index]!.unknown === "plain");
    return core.cluster === cluster && !isMasked ? entries : undefined;
  }

  /** Sends a read request on behalf of the live config. */
  protected read<R>(request: Request<R>): Promise<R> {
    const headers = { ...request.headers, ...this.reporter?.headers };
    const decode = (response: HttpResponse) => {
      const warning = response.headers["x-config-warning"];
      if (warning) this.view.warnOnce(warning);
      return request.decode(response);
    };
    return call(this.core, { ...request, headers, decode, scope: this.watchScope });
  }

  /** Returns the `minRevision` option for a read that must include `revision`. */
  protected minRevision(revision: number | undefined): number | undefined {
    // Sessions already request this revision, and unlike an explicit `minRevision` they recover
    // after a restore.
    return this.core.settings.session ? undefined : revision;
  }
}
