// API response types.
//
// A field that is added to a released type must be optional, or existing test doubles stop compiling.

import type { Json, Values } from "./json.js";

/** A version of an entry. If the version is a deletion, `deleted` is true and `value` is null. */
export interface Entry {
  readonly namespace: string;
  readonly key: string;
  readonly env: string;
  readonly value: Json;
  /** The value as raw JSON, with full numeric precision. */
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
  /** The rollout that this version is a step of, or whose promotion wrote this version. */
  readonly rolloutId: number | null;
  /** For a step of a rollout, the user IDs that get the candidate at any percentage. */
  readonly rolloutUsers?: readonly string[];
  /** For a step of a rollout, whether the rollout is guarded. */
  readonly rolloutGuarded?: boolean;
  /** @internal In a watch event, whether a live config can fall back to the value that this version replaced. */
  readonly allowsFallback?: boolean;
  /** Whether an administrator erased the value, which is now masked. Test doubles can omit the field. */
  readonly erased?: boolean;
  /** Null unless a proposal or a bypass wrote this version. Test doubles can omit the field. */
  readonly review?: Review | null;
}

/** The proposal or the bypass that wrote a version. Unlike a comment, a writer can't forge it. */
export interface Review {
  /** The proposal's ID. Null for a bypass. */
  readonly proposal: string | null;
  readonly proposedBy: string | null;
  readonly approvedBy: readonly string[];
  /** The reason for bypassing an approval policy. Null for a proposal. */
  readonly bypass: string | null;
}

/** A page of results. */
export interface Page<T> {
  readonly items: readonly T[];
  /** The cursor for the next page, or null if this is the last page. */
  readonly nextCursor: string | null;
  /** The revision the page was read at, or 0 if the server doesn't report it. */
  readonly revision: number;
}

/** A namespace and its total number of entries across all environments. */
export interface NamespaceCount {
  readonly namespace: string;
  readonly entries: number;
}

/** The effective configuration of a namespace in an environment. */
export interface Resolved {
  readonly namespace: string;
  readonly environment: string;
  readonly values: Values;
  /** The source environment of each value. */
  readonly sources: Readonly<Record<string, string>>;
  /** The entry version of each value. */
  readonly versions: Readonly<Record<string, number>>;
  /** The source layer of each value. Empty if layers aren't used. */
  readonly namespaces: Readonly<Record<string, string>>;
  /** The `rolloutId` of each value whose entry has one. */
  readonly rolloutIds: Readonly<Record<string, number>>;
  /** The `rolloutUsers` of each value whose entry has any. */
  readonly rolloutUsers?: Readonly<Record<string, readonly string[]>>;
  /** The keys of the guarded rollouts, such as `rollout/model`. */
  readonly guardedRollouts?: readonly string[];
  readonly revision: number;
  readonly etag: string;
  /** The raw response body, with full numeric precision. */
  readonly text: string;
  /** The cluster ID, or an empty string if the server doesn't report it. */
  readonly cluster: string;
}

/** Two versions of an entry and the JSON Patch (RFC 6902) between them. */
export interface Diff {
  readonly fromEntry: Entry;
  readonly toEntry: Entry;
  readonly patch: readonly Values[];
}

/** The result of a transaction operation. For a `get`, `entry` is null if the entry doesn't exist. */
export interface TxnOpResult {
  readonly op: string;
  readonly entry: Entry | null;
}

/** The result of a transaction. `succeeded` is true if all comparisons matched. */
export interface TxnResult {
  readonly succeeded: boolean;
  readonly revision: number;
  readonly results: readonly TxnOpResult[];
}

/** The JSON Schema for a key. */
export interface Schema {
  readonly namespace: string;
  readonly key: string;
  readonly schema: Json;
  readonly version: number;
  readonly updatedAt: Date | null;
  readonly updatedBy: string;
  readonly comment: string;
}

/** A set or delete in a proposal. `expectedVersion` is the version it replaces, or 0 for a new entry. */
export interface ChangeOperation {
  readonly op: "set" | "delete";
  readonly key: string;
  readonly value: Json;
  readonly expectedVersion: number;
  readonly description: string;
  readonly tags: readonly string[];
  readonly comment: string;
}

/** A precondition on another entry's version. A version of 0 means that the entry must not exist. */
export interface ChangeCondition {
  readonly key: string;
  readonly version: number;
}

/** An approval. If `lapsed` is true, it no longer counts because the token was revoked or lost its permission. */
export interface Approval {
  readonly name: string;
  readonly comment: string;
  readonly time: Date;
  readonly lapsed: boolean;
  /** Why the approval counts neither as a person nor as a required check. Otherwise empty. */
  readonly warning?: string;
}

/** A proposal. `comment` is the reason for the proposal, and `revision` is the revision of its latest update. */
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
  /** The approvals so far. When you retrieve an applied proposal, the final approval only appears in `decision`. */
  readonly approvals: readonly Approval[];
  /** The outstanding checks, followed by the number of approvals still required, e.g. `evals`, `1 approval`. */
  readonly waitsFor: readonly string[];
  /** Keys that were modified after the proposal was created. An outdated proposal can only be rejected. */
  readonly outdated: readonly string[];
  /** A summary of the decision, e.g. `approved by evals (score 0.93), ben`. Null while the proposal is pending. */
  readonly decision: string | null;
  readonly revision: number;
  /** Whether the proposal starts a guarded rollout. */
  readonly rolloutGuarded?: boolean;
}

/** The work that applications have tracked since a guarded rollout started. Uses include failures. */
export interface Evidence {
  readonly stableUses: number;
  readonly stableFailures: number;
  readonly candidateUses: number;
  readonly candidateFailures: number;
  /** The number of processes that received the candidate and died in the last 15 minutes. */
  readonly crashes: number;
}

/** A rollout, which serves a candidate value of `key` to a growing percentage of users. */
export interface Rollout {
  /** Identifies the rollout among those of the same entry. Its variant is `rollout@ID`. */
  readonly id: number;
  readonly namespace: string;
  readonly key: string;
  readonly environment: string;
  readonly state: "running" | "paused" | "promoted" | "aborted";
  /** The reason that the rollout is paused or was aborted. */
  readonly reason: string;
  /** The candidate. Null if the caller isn't allowed to read the entry. */
  readonly value: Json;
  /** The candidate as raw JSON, with full numeric precision. */
  readonly text: string;
  /** The percentage of users who receive the candidate, or who received it last. */
  readonly percent: number;
  readonly steps: readonly number[];
  readonly everySeconds: number | null;
  readonly bakeSeconds: number | null;
  readonly abortOn: readonly Readonly<Record<string, string>>[];
  /** The user IDs that get the candidate at any percentage. */
  readonly users?: readonly string[];
  /** Whether the rollout advances only on evidence, and is aborted if the candidate fails. */
  readonly guarded?: boolean;
  /** Null if the rollout isn't guarded, or if the caller isn't allowed to read the entry. */
  readonly evidence?: Evidence | null;
  /** What a guarded rollout needs before it takes its next timed step. Otherwise empty. */
  readonly waitingFor?: string;
  /** The cause of a pause, such as `manual`, `rejection` or `prediction`. Empty if there is none or it is unknown. */
  readonly pauseKind?: string;
  /** The tokens whose clients the rollout ignores. */
  readonly ignoredTokens?: readonly string[];
  /** The next percentage in `steps`. Null after the last step, or if the rollout has ended. */
  readonly nextPercent: number | null;
  /** The time of the next timed step or the promotion. Null if no step is scheduled. */
  readonly nextAt: Date | null;
  readonly startedBy: string;
  readonly startedAt: Date;
  readonly updatedBy: string;
  readonly updatedAt: Date;
  readonly comment: string;
  /** The version of the entry that the promotion wrote. */
  readonly promotedVersion: number | null;
  /** Increases with every update. Pass it as `expectedVersion` to make an update conditional. */
  readonly version: number;
  readonly revision: number;
}

/** The result of a rollout write. With `propose`, it has a `proposal` instead of a `rollout`. */
export interface RolloutResult {
  readonly rollout: Rollout | null;
  readonly proposal: Change | null;
  readonly revision: number;
}

/** An event emitted when an entry is set or deleted. */
export interface WatchEvent {
  readonly kind: "set" | "delete";
  readonly revision: number;
  readonly entry: Entry;
}

/** A progress notification indicating that all events up to `revision` have been delivered. */
export interface Bookmark {
  readonly kind: "bookmark";
  readonly revision: number;
  readonly entry: null;
}
