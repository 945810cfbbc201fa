// The body of a multi-tenant cache file. The Python SDK uses the same format. Each distinct layer is
// stored once, and is referenced by its index.

import { Malformed } from "../decode.js";
import type { Entries } from "../entries.js";
import type { Secrets } from "../secrets.js";
import type { Position } from "../uptake.js";
import { compact, EMPTY, Layer, layerOf, markGuarded, parseRows, Row, SECRET, SHARED, TenantState } from "./layers.js";

/** The current entries, and each tenant's last valid state. */
export interface Saved extends Position {
  readonly shared: Entries;
  readonly tenants: ReadonlyMap<string, { own: Layer; valid: TenantState | undefined }>;
}

type SavedState = [own: number, shared: number, revision: number, cluster: string];

interface Document {
  revision: number;
  shared: number;
  layers: Row[][];
  tenants: [name: string, own: number, valid: SavedState | null][];
  /** Separate from the rows, because a reader rejects a longer row. */
  rollout_users?: [layer: number, row: number, users: readonly string[]][];
  guarded_rollouts?: [layer: number, row: number][];
  secrets?: [layer: number, row: number][];
}

export function encodeSaved({ revision, shared, tenants }: Saved): string {
  const indexes = new Map<Layer | Entries, number>();
  const index = (layer: Layer | Entries) => indexes.get(layer) ?? indexes.set(layer, indexes.size).size - 1;
  const document: Omit<Document, "layers"> = { revision, shared: index(shared), tenants: [] };
  for (const [name, { own, valid }] of tenants) {
    document.tenants.push([
      name,
      index(own),
      valid ? [index(valid.own), index(valid.shared), valid.revision, valid.cluster] : null,
    ]);
  }
  const layers = [...indexes.keys()].map((each, at) => {
    const layer = typeof each === "string" ? each : compact(each);
    // Avoid parsing the layers in which no row ends with a list of users or a mark.
    if (!layer.includes('"]')) return layer;
    const rows: Row[] = JSON.parse(layer);
    rows.forEach((row, position) => {
      if (row[6] === SECRET) {
        (document.secrets ??= []).push([at, position]);
      } else if (row[6]?.length) {
        (document.rollout_users ??= []).push([at, position, row[6]]);
      }
      if (row[7]) (document.guarded_rollouts ??= []).push([at, position]);
      row.length = 6;
    });
    return layerOf(rows);
  });
  return `{"layers":[${layers}],${JSON.stringify(document).slice(1)}`;
}

export function decodeSaved(body: string, cluster: string, empty: Entries, secrets: Secrets): Saved {
  try {
    const document: Document = JSON.parse(body);
    for (const [layer, row, users] of document.rollout_users ?? []) document.layers[layer]![row]![6] = users;
    for (const [layer, row] of document.guarded_rollouts ?? []) markGuarded(document.layers[layer]![row]!);
    for (const [layer, row] of document.secrets ?? []) restoreSecret(document.layers[layer]![row]!, secrets);
    const layers = document.layers.map(layerOf);
    // Fail now instead of on a later read.
    layers.forEach(parseRows);
    const at = (index: number): Layer => {
      if (!layers[index]) throw new RangeError();
      return layers[index]!;
    };
    const parsed: Entries[] = [];
    const sharedAt = (index: number) => (parsed[index] ??= empty.with(parseRows(at(index))));
    const tenants = new Map([[SHARED, { own: EMPTY, valid: undefined as TenantState | undefined }]]);
    for (const [name, own, valid] of document.tenants) {
      const state = valid && { own: at(valid[0]), shared: sharedAt(valid[1]), revision: valid[2], cluster: valid[3] };
      tenants.set(name, { own: at(own), valid: state ?? undefined });
    }
    return { shared: sharedAt(document.shared), tenants, revision: document.revision, cluster };
  } catch (error) {
    if (error instanceof Malformed) throw error;
    // Discard the error, because its message may quote the file.
    throw new Malformed("file is corrupt: invalid tenant list");
  }
}

/** Adapts a secret's row to the `secrets` option, which may have changed since the file was written. */
function restoreSecret(row: Row, secrets: Secrets): void {
  const [, , key, json] = row;
  if (json === "null") secrets.checkWithheldInCache(key);
  if (!secrets.wants(key)) row[3] = "null";
  row[6] = SECRET;
}
