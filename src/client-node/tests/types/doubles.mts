// Checks that test doubles can omit the fields that were added after 0.2, and that applications can
// still read those fields without checking for `undefined`. This file is compiled but never run.

import type { Client, Entry, Resolved, WatchEvent } from "llm-config-client";

const entry: Entry = {
  namespace: "n", key: "k", env: "base", value: 1, text: "1", version: 1, revision: 1,
  secret: false, deleted: false, description: "", tags: [], comment: "",
  createdAt: null, createdBy: "", updatedAt: null, updatedBy: "",
};
const resolved: Resolved = {
  namespace: "n", environment: "base", revision: 1, etag: "", text: "", cluster: "",
  values: {}, sources: {}, versions: {}, namespaces: {},
};
export const client: Pick<Client, "get" | "resolve"> = { get: async () => entry, resolve: async () => resolved };
export const event: WatchEvent = { kind: "set", revision: 1, entry: { ...entry, rolloutId: 2 } };

export const id: number | null = entry.rolloutId;
export const label: string = entry.rolloutId === null ? "" : entry.rolloutId.toFixed();
export const ids: Readonly<Record<string, number>> = resolved.rolloutIds;
export const idOfKey: number | undefined = resolved.rolloutIds["k"];
export const allIds: number[] = Object.values(resolved.rolloutIds);
