// Client and request options. The defaults are tuned for a single-region cluster.

import { InvalidOption } from "./errors.js";
import { isObject, kindOf } from "./json.js";

/** The subset of `AbortSignal` used by this package, declared here to avoid depending on Node.js or DOM typings. */
export interface Signal {
  readonly aborted: boolean;
  readonly reason?: unknown;
  addEventListener(type: "abort", listener: () => void): void;
}

/** Like `Partial`, but also allows properties to be explicitly undefined. */
export type Optional<T> = { readonly [Name in keyof T]?: T[Name] | undefined };

/** TLS options. Files must be PEM-encoded. If a file changes, new connections use the updated contents. */
export type TLS = Optional<{
  /** Path to the CA bundle used to verify server certificates. Defaults to the CAs trusted by Node.js. */
  caFile: string;
  /** Path to the client certificate, including any intermediates. */
  certificateFile: string;
  /** Path to the client's private key. Defaults to `certificateFile`. */
  keyFile: string;
}>;

export type Options = Optional<{
  /** The access token sent with every request. Without TLS, the token is sent in plaintext. */
  token: string;
  /** Path to a file containing the access token. The file is reloaded if it changes or the token is rejected. */
  tokenFile: string;
  /**
   * TLS options. Defaults to the `LLM_CONFIG_TLS_*` variables. With either, endpoints default to `https://`, and
   * `http://` endpoints aren't allowed.
   */
  tls: TLS;
  /** Total timeout for a request, including retries. Should outlast a leader election. Defaults to 15 seconds. */
  timeoutMs: number;
  /** How long an attempt can go without receiving data before another node is tried. Defaults to 4 seconds. */
  attemptTimeoutMs: number;
  /** Timeout for establishing a connection. Defaults to 1 second. */
  connectTimeoutMs: number;
  /**
   * How long a watch can go without receiving data before it reconnects to another node. The server sends a bookmark
   * every 4.5 seconds. Defaults to 8 seconds.
   */
  watchSilenceMs: number;
  /**
   * Interval between member list refreshes. Defaults to 60 seconds. Failovers and membership changes trigger an early
   * refresh, unless this is the maximum, one day.
   */
  discoveryIntervalMs: number;
  /** Whether reads wait for the highest revision this client has seen, making them monotonic. Defaults to true. */
  session: boolean;
  /** Whether to send writes directly to the leader, instead of letting any node forward them. Defaults to true. */
  followLeader: boolean;
}>;

export type CallOptions = Optional<{
  /** Total timeout for this request, including retries. */
  timeoutMs: number;
  /** Cancels the request. The request rejects with the signal's reason, or `OutcomeUnknown` if a write was sent. */
  signal: Signal;
}>;

export type ReadOptions = CallOptions &
  Optional<{
    /** `cached` (the default) reads the node's local state. `linearizable` confirms the read with the leader. */
    consistency: "cached" | "linearizable";
    /** Wait until the node has applied this revision. */
    minRevision: number;
    /** Fail if the node hasn't been in contact with the leader within this many milliseconds. */
    maxStalenessMs: number;
  }>;

export type PageOptions = ReadOptions &
  Optional<{
    /** The maximum number of results to return, between 1 and 1000. Defaults to 100. */
    limit: number;
    /** The `nextCursor` value from the previous page. */
    cursor: string | null;
  }>;

export type OnceOptions = CallOptions &
  Optional<{
    /** Requests that use the same key within ten minutes are applied only once. Defaults to a random key. */
    idempotencyKey: string;
  }>;

export type ChangeOptions = Optional<{
  /** The reason for the write, recorded in the entry's history and the audit log. */
  comment: string;
  /** Only apply the write if the current version matches. Use 0 to require that the entry doesn't exist. */
  expectedVersion: number;
}>;

export type WriteOptions = OnceOptions & ChangeOptions;

export type EnvOption = Optional<{
  /** The environment. Defaults to `base`. */
  env: string;
}>;

export type EntryOptions = EnvOption & Optional<{ secret: boolean; description: string; tags: readonly string[] }>;

export type ProposeOption = Optional<{
  /** Create a proposal with this reason instead of applying the write. */
  propose: string;
}>;

export type ForceOption = Optional<{
  /**
   * Advance or promote even if the rollout is paused or a client rejects the candidate. Resume even
   * if the stable value has changed.
   */
  force: boolean;
}>;

export type StartRolloutOptions = EnvOption &
  OnceOptions &
  ProposeOption &
  Optional<{
    /** Increasing percentages of users. Defaults to 1, 10, 50 and 100. */
    steps: readonly number[];
    /** The duration of each step. If omitted, the rollout only advances manually. */
    everySeconds: number;
    /** The time at 100% before the promotion. Defaults to `everySeconds`. */
    bakeSeconds: number;
    /** Abort the rollout when a firing alert has all the labels in any of these sets. */
    abortOn: readonly Readonly<Record<string, string>>[];
    /** Up to 100 user IDs that get the candidate at any percentage. The first step can then be 0, and is by default. */
    users: readonly string[];
    /** Take a timed step only after successful uses of the candidate, and abort if it fails. See `LiveConfig.track`. */
    guarded: boolean;
    /** The reason for the rollout. */
    comment: string;
  }>;

export type UpdateRolloutOptions = EnvOption &
  OnceOptions &
  Optional<{
    /** Throw `RolloutConflict` unless the entry's current rollout has this ID. */
    id: number;
    /** Throw `VersionConflict` unless the rollout is at this version. */
    expectedVersion: number;
    /** The reason for the update. For a pause or an abort, this becomes the rollout's `reason`. */
    comment: string;
  }>;

export type WatchOptions = Optional<{
  /** Watch all namespaces that start with this prefix. Use this instead of `namespace`. */
  namespacePrefix: string;
  /** Only watch keys that start with this prefix. */
  prefix: string;
  /** Only watch this environment. Defaults to all environments. */
  env: string;
  /** The revision to start from. By default, the watch starts with the first change after it connects. */
  fromRevision: number;
  /** Whether to include bookmarks. Defaults to false. */
  bookmarks: boolean;
  /** Cancels the watch. The iterator rejects with the signal's reason. */
  signal: Signal;
}>;

/** @internal */
export const DEFAULTS = {
  timeoutMs: 15_000,
  attemptTimeoutMs: 4000,
  connectTimeoutMs: 1000,
  watchSilenceMs: 8000,
  discoveryIntervalMs: 60_000,
  session: true,
  followLeader: true,
};

/** @internal */
export type Settings = Readonly<typeof DEFAULTS>;

const DAY_MS = 86_400_000;

/** @internal */
export function settingsOf(options: Options): Settings {
  checkOptions(options, ["token", "tokenFile", "tls", ...Object.keys(DEFAULTS)]);
  const entries = Object.entries(DEFAULTS).map(([name, fallback]) => {
    const value = options[name as keyof Settings] ?? fallback;
    if (typeof fallback === "number") return [name, milliseconds(name, value)];
    if (typeof value !== "boolean") throw new InvalidOption(`${name}: must be true or false`);
    return [name, value];
  });
  return Object.fromEntries(entries);
}

/** @internal Validates a timeout. */
export function milliseconds(name: string, value: unknown): number {
  if (typeof value === "number" && value > 0 && value <= DAY_MS) return value;
  throw new InvalidOption(`${name}: must be a positive number of milliseconds, up to ${DAY_MS}`);
}

/** @internal Rejects unknown options, because a typo in `expectedVersion` or `env` could cause an unintended write. */
export function checkOptions<T extends object>(options: T, names: readonly string[]): T {
  if (!isObject(options)) throw new TypeError(`options: must be an object, not ${kindOf(options)}`);
  const unexpected = Object.keys(options).find((name) => !names.includes(name));
  if (unexpected !== undefined) {
    throw new TypeError(`${unexpected}: unknown option; expected one of: ${names.join(", ")}`);
  }
  return options;
}
