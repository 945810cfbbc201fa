// Applies watch events to a resolved namespace, so that only changed entries need to be
// transferred.

import { freeze, Json, JsonText, members, read, Values, write } from "./json.js";
import type { Resolved, WatchEvent } from "./models.js";
import { check, PREFIX } from "./share.js";

export interface Item {
  readonly value: Json;
  /** The raw JSON. It is written to the cache file so that other SDKs see exact numbers, such as 1.0. */
  readonly text: string;
  readonly env: string;
  /** The entry version, or 0 if the server doesn't report it. */
  readonly version: number;
  /** The source layer, or an empty string if layers aren't used. */
  readonly layer: string;
  /** The entry's rollout ID, or 0 if it has none or the server doesn't report it. */
  readonly rolloutId: number;
}

export interface State extends Pick<Resolved, "namespace" | "environment" | "revision" | "cluster" | "etag"> {
  readonly items: ReadonlyMap<string, Item>;
  /** The raw response body. Cleared once events have been applied. */
  readonly text: string;
}

/** Returns the fallback chain for an environment, highest priority first. */
export function environmentsOf(env: string): string[] {
  return env === "base" ? [env] : env === "edge" ? [env, "production", "base"] : [env, "base"];
}

export function stateOf({ values, sources, versions, namespaces, rolloutIds, ...metadata }: Resolved): State {
  const own = <T>(all: Readonly<Record<string, T>>, key: string) => (Object.hasOwn(all, key) ? all[key] : undefined);
  const items = new Map<string, Item>();
  for (const [key, text] of members(members(metadata.text).get("values")!)) {
    const [env, version, layer] = [own(sources, key) ?? "", own(versions, key) ?? 0, own(namespaces, key) ?? ""];
    items.set(key, { value: freeze(values[key]!), text, env, version, layer, rolloutId: own(rolloutIds, key) ?? 0 });
  }
  return { ...metadata, items };
}

/** Builds a state from the JSON of values that the application passed as `option`. */
export function fixedState(json: string, option: string, namespace: string, env: string, revision: number): State {
  check(read(json) as Values, option);
  const items = new Map<string, Item>();
  for (const [key, text] of members(json)) {
    items.set(key, { value: freeze(read(text)), text, env, version: revision, layer: "", rolloutId: 0 });
  }
  return { namespace, environment: env, items, revision, cluster: "", etag: "", text: "" };
}

/** Extracts one field from every item, indexed by key. Empty values are omitted. */
export function column<T>(items: ReadonlyMap<string, Item>, field: (item: Item) => T): Record<string, T> {
  const fields: [string, T][] = [];
  items.forEach((item, key) => {
    const value = field(item);
    if (value) fields.push([key, value]);
  });
  return Object.fromEntries(fields);
}

/** Serializes the state in the format of a resolve response. */
export function textOf({ text, namespace, environment, items, revision }: State): string {
  if (text) return text;
  const values = column(items, (item) => new JsonText(item.text));
  const sources = column(items, (item) => item.env);
  const versions = column(items, (item) => item.version);
  const namespaces = column(items, (item) => item.layer);
  const rolloutIds = column(items, (item) => item.rolloutId);
  return write({ namespace, environment, values, sources, versions, namespaces, rollout_ids: rolloutIds, revision });
}

/** Applies the events of one revision. Returns undefined if a full reload is required. */
export function change(state: State, events: readonly WatchEvent[]): State | undefined {
  const layers = state.namespace.split(",");
  const environments = environmentsOf(state.environment);
  const layerOf = (item: Pick<Item, "layer">) => (item.layer ? layers.indexOf(item.layer) : 0);
  // Values are resolved by layer first, then by environment within each layer.
  const distance = (item: Item) => layerOf(item) * environments.length + environments.indexOf(item.env);
  const items = new Map(state.items);
  let revision = state.revision;
  for (const event of events) {
    revision = event.revision;
    const { namespace, key, env, value, text, version, rolloutId } = event.entry;
    if (!environments.includes(env)) continue;
    const layer = layers.length > 1 ? namespace : "";
    const item = { value: freeze(value), text, env, version, layer, rolloutId: rolloutId ?? 0 };
    const existing = items.get(key);
    if (existing && distance(existing) < distance(item)) continue;
    if (event.kind === "delete") {
      // Unless the entry has the lowest priority, deleting it may expose an inherited value that we
      // don't have.
      if (!existing || distance(item) < layers.length * environments.length - 1) return undefined;
      items.delete(key);
      continue;
    }
    // A rollout doesn't apply to a key that is overridden in a higher-priority layer.
    const rollout = items.get(PREFIX + key);
    if (rollout && layerOf(rollout) > layerOf(item)) items.delete(PREFIX + key);
    if (key.startsWith(PREFIX)) {
      const changedKey = key.slice(PREFIX.length);
      // The target key may exist in a higher-priority layer but be hidden from the state.
      if (layerOf(item) > 0 && changedKey.startsWith(PREFIX)) return undefined;
      const changed = items.get(changedKey);
      if (changed && layerOf(changed) < layerOf(item)) continue;
    }
    items.set(key, item);
  }
  // Match the server's key order.
  const sorted = new Map([...items].sort(([a], [b]) => (a < b ? -1 : 1)));
  return { ...state, items: sorted, revision, etag: "", text: "" };
}

/** Compares the values and sources of two states, ignoring versions. */
export function isSame(a: State, b: State): boolean {
  if (a.items.size !== b.items.size) return false;
  return [...a.items].every(([key, { text, env, layer }]) => {
    const item = b.items.get(key);
    return item?.text === text && item.env === env && item.layer === layer;
  });
}
