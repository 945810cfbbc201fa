// The state of a single-namespace live config, and its conversion from and to a resolve response.

import { overridden, secretKeys } from "./decode.js";
import { column, Entries, environmentsOf, isWithheld, itemOf, secretItem, withRolloutOptions } from "./entries.js";
import type { Address, Change, Item } from "./entries.js";
import { members, read, Values } from "./json.js";
import type { Entry, Resolved } from "./models.js";
import { Secrets } from "./secrets.js";
import { check } from "./share.js";
import type { Position } from "./uptake.js";

export interface State extends Position {
  readonly entries: Entries;
  /** Only set in a multi-tenant live config. */
  readonly tenant?: string;
  /** Only set until the entries change. */
  readonly etag?: string;
  /** Whether all overridden entries are known. A cache file doesn't have to list them. */
  readonly isComplete?: boolean;
}

function emptyEntries(namespace: string, env: string): Entries {
  return new Entries(namespace.includes(",") ? namespace.split(",") : [""], environmentsOf(env));
}

function unknownItem(address: Address, version: number, secret: boolean): Item {
  return { ...itemOf(address, "null", version, 0), unknown: secret ? "secret" : "plain" };
}

/** Converts a resolve response, and withholds the secrets that aren't wanted. */
export function stateOf(resolved: Resolved, secrets = new Secrets()): State {
  const { values, sources, versions, namespaces, rolloutIds, rolloutUsers = {}, revision, cluster, etag } = resolved;
  const own = <T>(all: Readonly<Record<string, T>>, key: string) => (Object.hasOwn(all, key) ? all[key] : undefined);
  const fields = members(resolved.text);
  const empty = emptyEntries(resolved.namespace, resolved.environment);
  const keysOfSecrets = new Set(secretKeys(fields.get("secret_keys") ?? "null", "response.secret_keys"));
  const items = [...members(fields.get("values")!)].map(([key, text]) => {
    const address = { layer: own(namespaces, key) ?? "", env: own(sources, key) ?? "", key };
    const version = own(versions, key) ?? 0;
    if (keysOfSecrets.has(key)) return secretItem(address, secrets.wants(key) ? text : "null", version);
    const item = itemOf(address, text, version, own(rolloutIds, key) ?? 0, values[key]);
    return withRolloutOptions(item, own(rolloutUsers, key), resolved.guardedRollouts?.includes(key));
  });
  const others = overridden(fields.get("overridden") ?? "null", "response.overridden");
  for (const { namespace, environment: env, key, version, secret } of others ?? []) {
    const address = { layer: empty.layers.length > 1 ? namespace : "", env, key };
    const isUnwanted = secret && !secrets.wants(key);
    items.push(isUnwanted ? secretItem(address, "null", version) : unknownItem(address, version, secret));
  }
  return { entries: empty.with(items, true), revision, cluster, etag, isComplete: others !== null };
}

/** Builds a state from the JSON of values that the application passed as `option`. */
export function fixedState(json: string, option: string, env: string, revision: number): State {
  check(read(json) as Values, option);
  const items = [...members(json)].map(([key, text]) => itemOf({ layer: "", env, key }, text, revision, 0));
  return { entries: emptyEntries("", env).with(items, true), revision, cluster: "" };
}

/** Converts an entry from the server. Set `isMasked` if it is a secret whose plaintext is needed. */
export function changeOf({ layers }: Entries, entry: Entry, isMasked = false): Change {
  const address = { layer: layers.length > 1 ? entry.namespace : "", env: entry.env, key: entry.key };
  if (entry.deleted) return address;
  if (isMasked && !isWithheld(entry)) return unknownItem(address, entry.version, true);
  if (entry.secret) return secretItem(address, entry.text, entry.version);
  const item = itemOf(address, entry.text, entry.version, entry.rolloutId ?? 0, entry.value);
  return withRolloutOptions(item, entry.rolloutUsers, entry.rolloutGuarded);
}

/** Serializes the state in the format of a resolve response. */
export function textOf({ entries, revision }: State, namespace: string, environment: string): string {
  const items = [...entries.served(), ...entries.withheld.values()];
  const values = items.map(({ key, text }) => `${JSON.stringify(key)}:${text}`);
  const sources = column(items, (item) => item.env);
  const versions = column(items, (item) => item.version);
  const namespaces = column(items, (item) => item.layer);
  const rolloutIds = column(items, (item) => item.rolloutId);
  const users = items.some((it) => it.rolloutUsers) && { rollout_users: column(items, (it) => it.rolloutUsers) };
  const guarded = items.filter(({ rolloutGuarded }) => rolloutGuarded).map(({ key }) => key);
  const rollouts = { rollout_ids: rolloutIds, ...users, ...(guarded.length > 0 && { guarded_rollouts: guarded }) };
  const keysOfSecrets = items.filter(({ secret }) => secret).map(({ key }) => key);
  const secrets = keysOfSecrets.length > 0 && { secret_keys: keysOfSecrets };
  const metadata = { namespace, environment, sources, versions, namespaces, ...rollouts, ...secrets, revision };
  return `{"values":{${values}},${JSON.stringify(metadata).slice(1)}`;
}
