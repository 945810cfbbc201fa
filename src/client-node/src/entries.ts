// Stores the raw entries of a list of layers, and resolves them like the server does.
// A change only resolves the keys that it affects.

import { freeze, isEqual, type Json, read } from "./json.js";
import { keys } from "./parse.js";
import { isRollout, PREFIX } from "./share.js";

/** The placeholder the server returns for masked secrets. */
export const MASK = "********";

export interface Address {
  /** The entry's namespace, or an empty string if layers aren't used. */
  readonly layer: string;
  readonly env: string;
  readonly key: string;
}

export interface Item extends Address {
  readonly value: Json;
  /** The raw JSON. It is written to the cache file so that other SDKs see exact numbers, such as 1.0. */
  readonly text: string;
  /** The entry version, or 0 if it comes from an older cache file, which has no versions. */
  readonly version: number;
  /** The entry's rollout ID, or 0 if it has none. A rollout that was stored before rollouts had IDs has none. */
  readonly rolloutId: number;
  /** Only set for a rollout with named users. */
  readonly rolloutUsers?: readonly string[];
  /** Only set for a guarded rollout. */
  readonly rolloutGuarded?: boolean;
  /** Set if the entry is known to be a secret. An older cache file doesn't say. */
  readonly secret?: boolean;
  /** Set if the server hasn't sent the value, which must be fetched before the entry is served. */
  readonly unknown?: "secret" | "plain";
}

export type EntryVersion = Address & Pick<Item, "version">;

/** A new version of an entry, or the address of a deleted entry. */
export type Change = Item | Address;

/** A rollout's new value for `key`, and the percentage of users who receive it. */
export interface Candidate {
  readonly key: string;
  readonly value: Json;
  readonly share: number;
  /** The users who receive the candidate at any percentage. */
  readonly users: readonly string[] | undefined;
  readonly rollout: Item;
}

type Origins = Record<"sources" | "namespaces", Readonly<Record<string, string>>>;

export function itemOf(address: Address, text: string, version: number, rolloutId: number, value = read(text)): Item {
  const { layer, env, key } = address;
  const [name, content] = key.startsWith(PREFIX) && isRollout(value) ? [targetOf(key), value.value] : [key, value];
  if (typeof content === "object" && content) keys.set(content, name);
  return { layer, env, key, value: freeze(value), text, version, rolloutId };
}

/** Adds the options of a rollout that aren't part of its value. */
export function withRolloutOptions(item: Item, users: readonly string[] | undefined, isGuarded = false): Item {
  if (users?.length) item = { ...item, rolloutUsers: users };
  return isGuarded ? { ...item, rolloutGuarded: true } : item;
}

/** Returns the label of a stable entry's version, unless the version is unknown. */
export function variantOf({ layer, env, version }: Pick<Item, "layer" | "env" | "version">): string | undefined {
  return version ? `${layer && `${layer}:`}${env}@${version}` : undefined;
}

export function secretItem(address: Address, text: string, version: number): Item {
  return { ...itemOf(address, text, version, 0), secret: true };
}

/** Returns true for a secret that is unlisted, or that the token is not allowed to reveal. */
export function isWithheld({ secret, value }: Pick<Item, "secret" | "value">): boolean {
  return secret === true && value === null;
}

export const isSet = (change: Change): change is Item => "text" in change;
const targetOf = (rolloutKey: string) => rolloutKey.slice(PREFIX.length);
const isSameValue = (a: Item | undefined, b: Item | undefined) => isSameSource(a, b) && a?.text === b?.text;

export function isSameSource(a: Address | undefined, b: Address | undefined): boolean {
  return a?.layer === b?.layer && a?.env === b?.env;
}

export function isSameVersion(a: EntryVersion | undefined, b: EntryVersion | undefined): boolean {
  return isSameSource(a, b) && a?.version === b?.version;
}

/** Returns true if `later` is a step of the same rollout, with the same candidate. */
export function isSameRollout(rollout: Item, later: Item | undefined): boolean {
  if (!later || !isSameSource(rollout, later)) return false;
  if (later === rollout || later.unknown) return true;
  // A cache file from an older release has no IDs.
  if (rollout.rolloutId && later.rolloutId && rollout.rolloutId !== later.rolloutId) return false;
  return isEqual(Object(rollout.value).value, Object(later.value).value);
}

/** Returns the fallback chain for an environment, highest priority first. */
export function environmentsOf(env: string): string[] {
  return env === "base" ? [env] : env === "edge" ? [env, "production", "base"] : [env, "base"];
}

/** Extracts one field from every item, indexed by key. Empty values are omitted. */
export function column<T>(items: readonly Item[], field: (item: Item) => T): Record<string, T> {
  return Object.fromEntries(items.filter(field).map((item) => [item.key, field(item)]));
}

/** An immutable set of entries. */
export class Entries {
  #origins: Origins | undefined;

  /**
   * @param layers - Highest priority first. Any other layer, such as a tenant's, takes precedence over all of them.
   * @param stable - The served entries that aren't rollouts.
   * @param overridden - The entries that aren't served, highest priority first.
   * @param withheld - The withheld secrets that nothing overrides. No entry is served for their keys.
   */
  constructor(
    readonly layers: readonly string[],
    readonly environments: readonly string[],
    readonly stable: ReadonlyMap<string, Item> = new Map(),
    private readonly rollouts: ReadonlyMap<string, Item> = new Map(),
    private readonly overridden: ReadonlyMap<string, readonly Item[]> = new Map(),
    readonly withheld: ReadonlyMap<string, Item> = new Map(),
  ) {}

  get isEmpty(): boolean {
    return this.stable.size + this.rollouts.size + this.withheld.size === 0;
  }

  /** The environment and layer of each stable value. */
  get origins(): Origins {
    const of = (field: "env" | "layer") => Object.freeze(column([...this.stable.values()], (item) => item[field]));
    return (this.#origins ??= { sources: of("env"), namespaces: of("layer") });
  }

  /** Returns the entry that a key resolves to. */
  get(key: string): Item | undefined {
    return this.stable.get(key) ?? this.rollouts.get(key);
  }

  /** Returns an entry even if it is overridden. */
  at(address: Address): Item | undefined {
    return this.#stack(address.key).find((item) => isSameSource(item, address));
  }

  served(): Item[] {
    return [...this.stable.values(), ...this.rollouts.values()];
  }

  all(): Item[] {
    return [this.served(), ...this.withheld.values(), ...this.overridden.values()].flat();
  }

  /** Orders entries by layer, then by environment. The entry with the lowest distance is served. */
  distance({ layer, env }: Address): number {
    return this.layers.indexOf(layer) * this.environments.length + this.environments.indexOf(env);
  }

  candidates(): Candidate[] {
    return [...this.rollouts.values()].flatMap((rollout) => {
      const target = this.get(targetOf(rollout.key));
      // A rollout doesn't apply if a higher-priority environment of its own layer overrides the key.
      if (!target || this.distance(target) < this.distance(rollout)) return [];
      const { value, share } = Object(rollout.value);
      return { key: target.key, value, share, users: rollout.rolloutUsers, rollout };
    });
  }

  /** Compares the served values and their sources, ignoring versions. */
  servesSame(other: Entries): boolean {
    if (this.stable.size !== other.stable.size || this.rollouts.size !== other.rollouts.size) return false;
    return this.served().every((item) => isSameValue(item, other.get(item.key)));
  }

  /** Applies changes atomically. Unless `keepsOrder` is set, keys are sorted like the server's. */
  with(changes: readonly Change[], keepsOrder = false): Entries {
    if (changes.length === 0) return this;
    const stacks = new Map<string, readonly Item[]>();
    const stack = (key: string) => stacks.get(key) ?? this.#stack(key);
    for (const change of changes) {
      const items = stack(change.key).filter((item) => !isSameSource(item, change));
      if (isSet(change)) items.push(change);
      stacks.set(change.key, items.sort((a, b) => this.distance(a) - this.distance(b)));
      const rollouts = stack(PREFIX + change.key);
      if (rollouts.length > 0) stacks.set(PREFIX + change.key, rollouts);
    }
    const [stable, rollouts] = [new Draft(this.stable), new Draft(this.rollouts)];
    const overridden = new Draft(this.overridden);
    const withheld = new Draft(this.withheld);
    let origins = this.#origins;
    stacks.forEach((items, key) => {
      let served = items[0];
      // A rollout doesn't apply to a key that is overridden in a higher-priority layer.
      const target = key.startsWith(PREFIX) && stack(targetOf(key))[0];
      if (served && target && this.layers.indexOf(target.layer) < this.layers.indexOf(served.layer)) served = undefined;
      const rest = items.slice(served ? 1 : 0);
      const withheldItem = served && isWithheld(served) ? served : undefined;
      withheld.put(key, withheldItem);
      if (withheldItem) served = undefined;
      const stableItem = key.startsWith(PREFIX) && isRollout(served?.value) ? undefined : served;
      stable.put(key, stableItem);
      rollouts.put(key, stableItem ? undefined : served);
      overridden.put(key, rest.length > 0 ? rest : undefined);
      if (!isSameSource(stableItem, this.stable.get(key))) origins = undefined;
    });
    const finish = (draft: Draft<Item>) => (keepsOrder ? draft.map : draft.sorted());
    const { layers, environments } = this;
    const entries = new Entries(layers, environments, finish(stable), finish(rollouts), overridden.map, withheld.map);
    entries.#origins = origins;
    return entries;
  }

  /** Deletes the rollouts at these addresses, and ignores other entries. Returns `this` if there are none. */
  withoutRollouts(addresses: readonly Address[]): Entries {
    const found = addresses.flatMap((address) => this.at(address) ?? []);
    const deleted = found.filter(({ value, unknown }) => unknown || isRollout(value));
    if (deleted.length === 0) return this;
    const entries = this.with(deleted.map(({ layer, env, key }) => ({ layer, env, key })));
    // An abort must not wait for the value of a rollout that it exposes.
    return entries.withoutRollouts(deleted.flatMap(({ key }) => entries.get(key) ?? []).filter((it) => it.unknown));
  }

  /** Infers from a newer state which rollouts were aborted. A promotion would have changed the stable entry too. */
  abortedIn(newer: Entries): Address[] {
    return this.all().filter((item) => {
      if (!item.key.startsWith(PREFIX) || !isRollout(item.value)) return false;
      const key = targetOf(item.key);
      return !isSameRollout(item, newer.at(item)) && isSameValue(this.get(key), newer.get(key));
    });
  }

  #stack(key: string): readonly Item[] {
    const first = this.get(key) ?? this.withheld.get(key);
    const rest = this.overridden.get(key) ?? [];
    return first ? [first, ...rest] : rest;
  }
}

/** Returns the rollouts that a revision aborts. A revision that changes anything else must apply as a whole. */
export function abortedBy(changes: readonly Change[]): readonly Address[] {
  return changes.every((change) => !isSet(change) && change.key.startsWith(PREFIX)) ? changes : [];
}

/** A map that is only copied when it changes. */
class Draft<V> {
  #copy: Map<string, V> | undefined;
  #hasNewKeys = false;

  constructor(public map: ReadonlyMap<string, V>) {}

  put(key: string, value: V | undefined): void {
    if (this.map.get(key) === value) return;
    this.#hasNewKeys ||= !this.map.has(key);
    this.map = this.#copy ??= new Map(this.map);
    if (value === undefined) this.#copy.delete(key);
    else this.#copy.set(key, value);
  }

  sorted(): ReadonlyMap<string, V> {
    return this.#hasNewKeys ? new Map([...this.map].sort((a, b) => (a[0] < b[0] ? -1 : 1))) : this.map;
  }
}
