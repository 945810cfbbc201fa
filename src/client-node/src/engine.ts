// Applies watch events to a live config. Single-namespace and multi-tenant configs share this loop, and
// differ in how they load and store their entries.

import { bodyAs, readRequest } from "./api.js";
import { call, type Request } from "./call.js";
import { entry } from "./decode.js";
import { type Address, type Entries, environmentsOf, isWithheld, type Item } from "./entries.js";
import { ErasureCheck } from "./erasures.js";
import { Syncer } from "./follow.js";
import type { Headers, HttpResponse } from "./http.js";
import type { Entry } from "./models.js";
import { now } from "./scope.js";
import type { Status } from "./status.js";

/** A revision that needs more values than this causes a reload. */
const FETCHES_MAX = 16;
/** Minimum time between checks for permission to reveal the withheld secrets. */
const RECHECK_INTERVAL_MS = 30_000;
const ERASURE_TIMEOUT_MS = 2000;
/** Asks the server to identify overridden entries, and to omit the values that aren't needed yet. */
export const OVERRIDDEN = { "x-config-overridden": "true" };

export abstract class Engine<V extends Status<any>> extends Syncer<V> {
  protected startedFromCache = false;
  #hasLoaded = false;
  #recheckedAt = -Infinity;
  /** The number of withheld secrets checked so far. If there are too many for one round, they take turns. */
  #recheckCount = 0;
  readonly #erasures = new ErasureCheck(this.view.replaced, (version) => {
    // The check needs a node that has applied the erase, which has no revision of its own.
    const options = { reveal: false, consistency: "linearizable", timeoutMs: ERASURE_TIMEOUT_MS };
    return this.#fetch(version, undefined, options);
  });

  /** The revision of the latest entries, even if they failed to parse. */
  protected abstract get revision(): number;

  /** Returns a tenant's entries at `revision`. */
  protected abstract entriesOf(tenant: string): Entries;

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
    const checkErasures = () => this.#erasures.request(this.scope);
    for await (const { event: { entry, revision }, isLast, wantsReport } of this.openWatch(checkErasures)) {
      this.watchScope.check();
      if (!isSynced) {
        await this.catchUp(revision);
        isSynced = true;
      } else if (revision <= this.revision) {
        this.confirmUnchanged(revision);
      } else {
        if (entry && environments.includes(entry.env)) changed.push(this.view.secrets.withholdUnwanted(entry));
        if (entry && !isLast) continue;
        await this.#change(changed.splice(0), revision);
      }
      if (wantsReport) this.reporter?.requested(revision);
      this.recordMessage();
      if (!entry) await this.#recheckWithheld(revision);
    }
  }

  async #change(changed: readonly Entry[], revision: number): Promise<void> {
    if (changed.length === 0) {
      this.confirmUnchanged(revision);
      return;
    }
    const hasLayers = this.view.namespace.includes(",");
    const events = changed.map((entry) => ({ ...entry, layer: hasLayers ? entry.namespace : "" }));
    const hasKept = this.view.replaced.record(events, (tenant) => this.entriesOf(tenant));
    // After a reconnect, a write can arrive later than the erase of the version that it replaced.
    if (hasKept) this.#erasures.request(this.scope);
    if (await this.applyRevision(changed, revision)) return;
    await this.watchScope.sleep(this.jitter());
    await this.load(revision);
  }

  /** Fetches the unknown values that `revision` needs. Returns undefined if a reload is required instead. */
  protected async fetchUnknown(items: readonly Item[], revision: number): Promise<Entry[] | undefined> {
    if (items.length === 0) return [];
    if (items.length > FETCHES_MAX) return undefined;
    const { core, view, watchScope: scope } = this;
    const fetching = items.map((item) => {
      // An inherited `reveal` permission only covers secrets.
      const reveal = view.reveal && item.unknown !== "plain";
      return this.#fetch(item, revision, { reveal });
    });
    const { cluster } = core;
    const entries = await Promise.all(fetching).catch(() => undefined);
    scope.check();
    // A version is masked once its entry becomes a secret, and a restore reuses versions.
    const isMasked = entries?.some(({ secret }, index) => secret && items[index]!.unknown === "plain");
    return core.cluster === cluster && !isMasked ? entries : undefined;
  }

  /** Reloads the entries if a withheld secret can now be revealed. A watch doesn't deliver permission changes. */
  async #recheckWithheld(revision: number): Promise<void> {
    const { secrets } = this.view;
    if (!secrets.isMissingAny || now() < this.#recheckedAt + RECHECK_INTERVAL_MS) return;
    this.#recheckedAt = now();
    // A permission covers a namespace and an environment, so one secret of each is enough.
    const samples = [...new Map(secrets.missing().map((item) => [`${item.layer}\0${item.env}`, item])).values()];
    const checks = Array.from({ length: Math.min(samples.length, FETCHES_MAX) }, () => {
      return this.#fetch(samples[this.#recheckCount++ % samples.length]!, revision, { reveal: true });
    });
    const results = await Promise.allSettled(checks);
    if (results.some((result) => result.status === "fulfilled" && !isWithheld(result.value))) await this.load(revision);
  }

  #fetch(item: Item, revision: number | undefined, read: { reveal: boolean }): Promise<Entry> {
    const { layer, env, key, version } = item;
    const options = { env, version, minRevision: this.minRevision(revision), timeoutMs: undefined, ...read };
    const request = readRequest(this.core, ["configs", layer || this.view.namespace, key], options, bodyAs(entry));
    return this.read(request, (fetched) => (isWithheld(fetched) ? [item] : []));
  }

  /** Records that the entries have been read from the cluster. */
  protected recordLoad(cluster: string): void {
    this.view.replaced.observeCluster(cluster);
    this.#hasLoaded = true;
    if (this.view.errors.has("link")) this.reporter?.recovered();
    this.view.clear("link");
  }

  /**
   * Reads entries. A wanted secret that the token is not allowed to reveal causes `PermissionDenied` at startup, while
   * only the fallback values are known, or if the secret is in use. Otherwise, it is withheld.
   *
   * @param withheldIn - Returns the withheld secrets of a response.
   */
  protected async read<R>(request: Request<R>, withheldIn: (result: R) => readonly Address[]): Promise<R> {
    if (!request.params.reveal) return this.#send(request, {});
    const headers = { "x-config-secrets": this.view.secrets.header };
    if (this.#hasLoaded || this.startedFromCache) {
      const result = await this.#send(request, { ...headers, "x-config-withhold": "true" });
      // A mistake in a role must not take a working key away.
      if (!withheldIn(result).some((secret) => this.#isInUse(secret))) return result;
    }
    return this.#send(request, headers);
  }

  /** Returns true if the application wants a secret, and is served a revealed version of it. */
  #isInUse({ layer, env, key }: Address): boolean {
    const { view } = this;
    if (!view.secrets.wants(key)) return false;
    const tenant = view.tenantOf(layer);
    // Tenants can be served the newest shared entries, even if those don't parse on their own.
    return [view.servedEntries(tenant), view.latestEntries(tenant)].some((entries) => {
      const served = entries?.get(key);
      if (served?.layer !== layer || served.env !== env) return false;
      // An older cache file doesn't mark its secrets.
      return served.secret || !this.#hasLoaded;
    });
  }

  #send<R>(request: Request<R>, extraHeaders: Headers): Promise<R> {
    const headers = { ...request.headers, ...extraHeaders, ...this.reporter?.headers };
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
