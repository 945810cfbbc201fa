// A resolved namespace, and the events of a watch applied to it, so that only the changed entries are transferred.

import { freeze, Json, JsonText, members, write } from "./json.js";
import type { Resolved, WatchEvent } from "./models.js";
import { PREFIX } from "./share.js";

export interface Item {
  readonly value: Json;
  /** The cache file gets this, so that other languages find 1.0 and all digits. */
  readonly text: string;
  readonly env: string;
  /** 0 if the node does not say. */
  readonly version: number;
  /** Empty without layers. */
  readonly layer: string;
}

export interface State extends Pick<Resolved, "namespace" | "environment" | "revision" | "cluster" | "etag"> {
  readonly items: ReadonlyMap<string, Item>;
  /** The node's answer; empty after events. */
  readonly text: string;
}

/** The environments that are searched for a value, in order. */
export function environmentsOf(env: string): string[] {
  return env === "base" ? [env] : env === "edge" ? [env, "production", "base"] : [env, "base"];
}

export function stateOf({ values, sources, versions, namespaces, ...about }: Resolved): State {
  const own = <T>(all: Readonly<Record<string, T>>, key: string) => (Object.hasOwn(all, key) ? all[key] : undefined);
  const items = new Map<string, Item>();
  for (const [key, text] of members(members(about.text).get("values")!)) {
    const [env, version, layer] = [own(sources, key) ?? "", own(versions, key) ?? 0, own(namespaces, key) ?? ""];
    items.set(key, { value: freeze(values[key]!), text, env, version, layer });
  }
  return { ...about, items };
}

/** One member of all items by key, without those that are not known. */
export function column<T>(items: ReadonlyMap<string, Item>, member: (item: Item) => T): Record<string, T> {
  return Object.fromEntries([...items].map(([key, item]) => [key, member(item)]).filter(([, value]) => value));
}

/** The answer that a node gives for this state. */
export function textOf({ text, namespace, environment, items, revision }: State): string {
  if (text) return text;
  const values = column(items, (item) => new JsonText(item.text));
  const sources = column(items, (item) => item.env);
  const versions = column(items, (item) => item.version);
  const namespaces = column(items, (item) => item.layer);
  return write({ namespace, environment, values, sources, versions, namespaces, revision });
}

/** The state after all events of a revision. Undefined if they are not enough, and it has to be read again. */
export function change(state: State, events: readonly WatchEvent[]): State | undefined {
  const layers = state.namespace.split(",");
  const environments = environmentsOf(state.environment);
  const layerOf = (item: Pick<Item, "layer">) => (item.layer ? layers.indexOf(item.layer) : 0);
  // The layers are searched in their order, and within each the environments.
  const distance = (item: Item) => layerOf(item) * environments.length + environments.indexOf(item.env);
  const items = new Map(state.items);
  let revision = state.revision;
  for (const event of events) {
    revision = event.revision;
    const { namespace, key, env, value, text, version } = event.entry;
    if (!environments.includes(env)) continue;
    const item = { value: freeze(value), text, env, version, layer: layers.length > 1 ? namespace : "" };
    const there = items.get(key);
    if (there && distance(there) < distance(item)) continue;
    if (event.kind === "delete") {
      // Any but the farthest may uncover something that is not in the state.
      if (!there || distance(item) < layers.length * environments.length - 1) return undefined;
      items.delete(key);
      continue;
    }
    // A rollout does not reach a key that a nearer layer has.
    const rollout = items.get(PREFIX + key);
    if (rollout && layerOf(rollout) > layerOf(item)) items.delete(PREFIX + key);
    if (key.startsWith(PREFIX)) {
      const changedKey = key.slice(PREFIX.length);
      // A nearer layer may have that key, itself hidden.
      if (layerOf(item) > 0 && changedKey.startsWith(PREFIX)) return undefined;
      const changed = items.get(changedKey);
      if (changed && layerOf(changed) < layerOf(item)) continue;
    }
    items.set(key, item);
  }
  // As a node sorts them.
  const sorted = new Map([...items].sort(([one], [other]) => (one < other ? -1 : 1)));
  return { ...state, items: sorted, revision, etag: "", text: "" };
}

/** Whether the values and their sources are equal; their versions may differ. */
export function isSame(one: State, other: State): boolean {
  if (one.items.size !== other.items.size) return false;
  return [...one.items].every(([key, { text, env, layer }]) => {
    const item = other.items.get(key);
    return item?.text === text && item.env === env && item.layer === layer;
  });
}
