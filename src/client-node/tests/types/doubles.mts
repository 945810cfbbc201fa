// Checks that test doubles can omit the optional fields, and that rollout IDs have exact types.
// This file is compiled but never run.

import type { Client, Entry, Resolved, WatchEvent } from "llm-config-client";

const entry: Entry = {
  namespace: "n", key: "k", env: "base", value: 1, text: "1", version: 1, revision: 1,
  secret: false, deleted: false, description: "", tags: [], comment: "",
  createdAt: null, createdBy: "", updatedAt: null, updatedBy: "", rolloutId: null,
};
const resolved: Resolved = {
  namespace: "n", environment: "base", revision: 1, etag: "", text: "", cluster: "",
  values: {}, sources: {}, versions: {}, namespaces: {}, rolloutIds: {},
};
export const client: Pick<Client, "get" | "resolve"> = { get: async () => entry, resolve: async () => resolved };
export const event: WatchEvent = { kind: "set", revision: 1, entry: { ...entry, rolloutId: 2 } };

export const id: number | null = entry.rolloutId;
export const ids: Readonly<Record<string, number>> = resolved.rolloutIds;
// @ts-expect-error An entry may have no rollout ID.
export const label: string = entry.rolloutId.toFixed();
// @ts-expect-error The IDs are numbers.
export const labels: string[] = Object.values(resolved.rolloutIds);
