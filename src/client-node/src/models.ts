// The answers of the API.

import type { Json, Values } from "./json.js";

/** One version of an entry; `value` is null and `deleted` true where it was deleted. */
export interface Entry {
  readonly namespace: string;
  readonly key: string;
  readonly env: string;
  readonly value: Json;
  /** The value as JSON, in which numbers have all their digits. */
  readonly text: string;
  readonly version: number;
  readonly revision: number;
  readonly secret: boolean;
  readonly deleted: boolean;
  readonly createdAt: Date | null;
  readonly createdBy: string;
  readonly updatedAt: Date | null;
  readonly updatedBy: string;
  readonly description: string;
  readonly tags: readonly string[];
  readonly comment: string;
}

/** A page of a listing. */
export interface Page<T> {
  readonly items: readonly T[];
  /** Null on the last page. */
  readonly nextCursor: string | null;
  /** 0 if the node does not name it. */
  readonly revision: number;
}

/** A namespace and the number of its entries in all environments. */
export interface NamespaceCount {
  readonly namespace: string;
  readonly entries: number;
}

/** A namespace as an application in one environment sees it. */
export interface Resolved {
  readonly namespace: string;
  readonly environment: string;
  readonly values: Values;
  /** The environment that each value comes from. */
  readonly sources: Readonly<Record<string, string>>;
  /** The version of the entry that each value comes from; empty if the node is older than this. */
  readonly versions: Readonly<Record<string, number>>;
  /** The layer that each value comes from; empty without layers. */
  readonly namespaces: Readonly<Record<string, string>>;
  readonly revision: number;
  readonly etag: string;
  /** The answer as it came, in which numbers have all their digits. */
  readonly text: string;
  /** The id of the cluster that answered; empty if the node does not name it. */
  readonly cluster: string;
}

/** Two versions and the RFC 6902 JSON Patch from one to the other. */
export interface Diff {
  readonly fromEntry: Entry;
  readonly toEntry: Entry;
  readonly patch: readonly Values[];
}

/** The result of one operation; `entry` is null for a `get` of what is not there. */
export interface TxnOpResult {
  readonly op: string;
  readonly entry: Entry | null;
}

/** The result of a transaction; `succeeded` says whether every comparison held. */
export interface TxnResult {
  readonly succeeded: boolean;
  readonly revision: number;
  readonly results: readonly TxnOpResult[];
}

/** The JSON Schema of a key. */
export interface Schema {
  readonly namespace: string;
  readonly key: string;
  readonly schema: Json;
  readonly version: number;
  readonly updatedAt: Date | null;
  readonly updatedBy: string;
  readonly comment: string;
}

/** A set or a delete of a change. It replaces `expectedVersion`; 0: the entry is new. */
export interface ChangeOperation {
  readonly op: "set" | "delete";
  readonly key: string;
  readonly value: Json;
  readonly expectedVersion: number;
  readonly description: string;
  readonly tags: readonly string[];
  readonly comment: string;
}

/** Another entry that must stay at its version; 0: it must not exist. */
export interface ChangeCondition {
  readonly key: string;
  readonly version: number;
}

/** An approval of a change. One that has `lapsed` no longer counts: its token was revoked, or has lost the right. */
export interface Approval {
  readonly name: string;
  readonly comment: string;
  readonly time: Date;
  readonly lapsed: boolean;
}

/** A proposed change; `comment` is its reason, and `revision` that of its last step. */
export interface Change {
  readonly id: string;
  readonly namespace: string;
  readonly env: string;
  readonly state: "waits" | "done" | "declined";
  readonly comment: string;
  readonly proposedBy: string;
  readonly proposedAt: Date;
  readonly operations: readonly ChangeOperation[];
  readonly compare: readonly ChangeCondition[];
  /** Later, a change that is done lacks its last approval here; `decision` names all. */
  readonly approvals: readonly Approval[];
  /** The missing checks by name, then the missing number: `evals`, `1 approval`. */
  readonly waitsFor: readonly string[];
  /** Keys whose entries have changed since the proposal. With any, the change can only be declined. */
  readonly outdated: readonly string[];
  /** Null while it waits. Then, for example, `approved by evals (score 0.93), ben`. */
  readonly decision: string | null;
  readonly revision: number;
}

/** One change of an entry. */
export interface WatchEvent {
  readonly kind: "set" | "delete";
  readonly revision: number;
  readonly entry: Entry;
}

/** Nothing up to `revision` is missing. */
export interface Bookmark {
  readonly kind: "bookmark";
  readonly revision: number;
  readonly entry: null;
}
