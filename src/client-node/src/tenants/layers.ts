// The raw entries of tenants and shared layers, and how they resolve to a tenant's values.

import { InvalidOption } from "../errors.js";
import { freeze, kindOf, members, read } from "../json.js";
import type { Entry } from "../models.js";
import { check, PREFIX } from "../share.js";
import { environmentsOf, Item, State } from "../state.js";
import type { Position } from "../uptake.js";

/** The name of the tenant that has only the shared layers. Unknown tenants get its values. */
export const SHARED = "";
const PARSED_LAYERS_MAX = 4;

interface KeyedItem extends Item {
  readonly key: string;
}

/** An entry. In `Changes`, an empty `json` marks a deletion. */
export type Row = [namespace: string, env: string, key: string, json: string, version: number, rolloutId: number];
/**
 * The rows of one tenant, or of all shared layers, as a sorted JSON array. A string needs much less memory than
 * the parsed entries, and V8 reserves up to four times the memory in use.
 */
export type Layer = string;
/** The JSON of each changed row, in order, by tenant. */
export type Changes = Map<string, string[]>;
type RawEntry = Pick<Entry, "namespace" | "env" | "key" | "text" | "version" | "rolloutId" | "deleted">;

export const EMPTY: Layer = "[]";

/** A tenant's entries at one revision. */
export interface TenantState extends Position {
  readonly own: Layer;
  readonly shared: Layer;
}

/** Returns a layer with the changes applied. If `replace` is set, all other entries are deleted. */
export function changed(layer: Layer, changes: readonly string[] | undefined, replace: boolean): Layer {
  if (!changes) return replace ? EMPTY : layer;
  const rows: Row[] = [...JSON.parse(replace ? EMPTY : layer), ...JSON.parse(`[${changes}]`)];
  const latest = new Map(rows.map((row) => [`${row[2]}\0${row[0]}\0${row[1]}`, row]));
  return layerOf([...latest.keys()].sort().map((address) => latest.get(address)!).filter((row) => row[3]));
}

export function layerOf(rows: readonly Row[]): Layer {
  // `join` returns a compact string, whereas `JSON.stringify` returns a tree of fragments.
  return ["[", rows.map((row) => JSON.stringify(row)), "]"].join("");
}

export function itemsOf(rows: Layer): KeyedItem[] {
  return (JSON.parse(rows) as Row[]).map(([layer, env, key, text, version, rolloutId]) => {
    return { layer, env, key, value: freeze(read(text)), text, version, rolloutId };
  });
}

/** A parsed pattern (a parent namespace and shared layers), for one fallback chain of environments. */
export class Pattern {
  readonly #prefix: string;
  readonly #shared: readonly string[];
  readonly #environments: readonly string[];
  /** The most recently used versions of the shared layers, so that tenants share the parsed values. */
  #parsed: { layer: Layer; items: KeyedItem[] }[] = [];

  constructor(private readonly text: string, private readonly env: string) {
    if (typeof text !== "string") throw new TypeError(`namespace: must be a string, not ${kindOf(text)}`);
    const [, prefix, shared] = /^(.+?\/)\*,(.+)$/s.exec(text) ?? [];
    if (!prefix || !shared) {
      const example = "tenants/*,shop/assistant";
      throw new InvalidOption(`namespace: must be PARENT/* followed by the shared layers, such as ${example}`);
    }
    this.#prefix = prefix;
    this.#shared = shared.split(",");
    this.#environments = environmentsOf(env);
  }

  /** Returns the tenant that a namespace belongs to, or undefined if the pattern excludes it. */
  tenantOf(namespace: string): string | undefined {
    if (this.#shared.includes(namespace)) return SHARED;
    if (!namespace.startsWith(this.#prefix) || namespace.endsWith("/.changes")) return undefined;
    return namespace.slice(this.#prefix.length) || undefined;
  }

  /** Adds an entry to `changes` if it can affect a tenant. */
  collect(changes: Changes, { namespace, env, key, text, version, rolloutId, deleted }: RawEntry): void {
    const tenant = this.tenantOf(namespace);
    if (tenant === undefined || !this.#environments.includes(env)) return;
    const row: Row = [namespace, env, key, deleted ? "" : text, version, rolloutId ?? 0];
    if (!changes.has(tenant)) changes.set(tenant, []);
    changes.get(tenant)!.push(JSON.stringify(row));
  }

  /** Converts the JSON of each namespace's values, which the application passed as `option`. */
  fixedChanges(valuesJson: string, option: string, version: number): Changes {
    const layers = [...members(valuesJson)];
    const shared = layers.filter(([namespace]) => this.tenantOf(namespace) === SHARED).map(([, json]) => read(json));
    const changes: Changes = new Map();
    for (const [namespace, json] of layers) {
      if (this.tenantOf(namespace) === undefined || !json.startsWith("{")) {
        throw new InvalidOption(`${option}: ${namespace}: expected the values of a namespace in ${this.text}`);
      }
      check(Object.assign({}, ...shared, read(json)), option);
      for (const [key, text] of members(json)) {
        this.collect(changes, { namespace, env: this.env, key, text, version, rolloutId: 0, deleted: false });
      }
    }
    return changes;
  }

  #sharedItems(layer: Layer): KeyedItem[] {
    const parsed = this.#parsed.find((each) => each.layer === layer) ?? { layer, items: itemsOf(layer) };
    this.#parsed = [parsed, ...this.#parsed.filter((each) => each !== parsed)].slice(0, PARSED_LAYERS_MAX);
    return parsed.items;
  }

  /** Returns the state that the server would resolve for a tenant's layers. */
  resolve({ own, shared, revision, cluster }: TenantState): State {
    // A tenant's own namespace has rank -1.
    const rank = (item: Item) => this.#shared.indexOf(item.layer);
    const distance = (item: Item) => rank(item) * this.#environments.length + this.#environments.indexOf(item.env);
    const items = new Map<string, KeyedItem>();
    for (const item of this.#sharedItems(shared).concat(itemsOf(own)).sort((a, b) => (a.key < b.key ? -1 : 1))) {
      const winner = items.get(item.key);
      if (!winner || distance(item) < distance(winner)) items.set(item.key, item);
    }
    // A rollout doesn't apply to a key that is overridden in a higher-priority layer.
    const hidden = [...items.values()].filter((item) => {
      const stable = item.key.startsWith(PREFIX) && items.get(item.key.slice(PREFIX.length));
      return stable && rank(stable) < rank(item);
    });
    for (const { key } of hidden) items.delete(key);
    return { namespace: this.text, environment: this.env, items, revision, cluster, etag: "", text: "" };
  }
}
