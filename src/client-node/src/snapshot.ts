// Immutable snapshots of a live config: the stable snapshot, plus one for each combination of
// rollouts.

import { type LlmConfigError, ParseError } from "./errors.js";
import type { Values } from "./json.js";
import { named, ParseFailure } from "./parse.js";
import { problemOf } from "./problem.js";
import { Candidate, includesTarget, PREFIX, split } from "./share.js";
import { column, environmentsOf, Item, State } from "./state.js";

/** Maximum number of rollout combinations to cache. */
const CACHE_SIZE_MAX = 256;

/** A consistent, immutable view of the configuration at a single revision. */
export interface Snapshot<T = Values> {
  /** The configuration, as returned by `parse`. */
  readonly value: T;
  readonly values: Values;
  /** The source environment of each value. */
  readonly sources: Readonly<Record<string, string>>;
  /** The source layer of each value. Empty if layers aren't used. */
  readonly namespaces: Readonly<Record<string, string>>;
  readonly revision: number;
  readonly source: "cluster" | "cache";
  /** The cluster ID, or an empty string if the server didn't report it. */
  readonly cluster: string;
  /**
   * Returns a label that identifies a value's source and version, such as `production@7`, for use
   * in metrics and traces. A candidate's label is `rollout@ID` at every step of its rollout. If
   * layers are used, the label includes the layer, e.g. `acme/assistant:production@7`.
   *
   * Returns undefined if the key doesn't exist or the server is too old to report versions.
   */
  variant(key: string): string | undefined;
}

type LabeledValue = Pick<Item, "value" | "env" | "version" | "layer">;

/** @internal */
export type Parse<T> = (values: Values) => { value: T } | ParseFailure;

/** @internal A rejected update or rollout. `error` goes to the application, and `problem` to the server. */
export class RejectedUpdate {
  constructor(readonly error: LlmConfigError, readonly problem: string, readonly revision: number) {}
}

/** @internal */
export class Snapshots<T> {
  readonly stable: Snapshot<T>;
  /** Set if a rollout was skipped because its new value failed to parse. */
  readonly rejection: RejectedUpdate | undefined;
  readonly #metadata: Omit<Snapshot, "value" | "values" | "variant">;
  readonly #items: ReadonlyMap<string, Item>;
  readonly #parse: Parse<T>;
  readonly #candidates: Candidate[] = [];
  /** Cached snapshots, keyed by the rollouts they include. */
  readonly #cache = new Map<string, Snapshot<T> | ParseFailure>();

  /** Throws a `RejectedUpdate` if the stable values fail to parse. `lastGood` is the last set of valid values. */
  constructor(state: State, source: Snapshot["source"], parse: Parse<T>, lastGood: Values | undefined) {
    const { items, environment, revision, cluster } = state;
    const { stable: stableItems, candidates } = split(items, environmentsOf(environment));
    const sources = Object.freeze(column(stableItems, (item) => item.env));
    const namespaces = Object.freeze(column(stableItems, (item) => item.layer));
    this.#metadata = { sources, namespaces, revision, source, cluster };
    this.#items = stableItems;
    this.#parse = parse;
    const stable = this.#with([]);
    if (stable instanceof ParseFailure) {
      const problem = this.#stateProblem(stable, candidates, lastGood);
      throw new RejectedUpdate(new ParseError(stable.detail, revision), problem, revision);
    }
    this.stable = stable;
    for (const candidate of candidates) {
      const result = this.#with([candidate]);
      if (result instanceof ParseFailure) {
        const error = new ParseError(`${PREFIX}${candidate.key}: ${result.detail}`, revision);
        this.rejection = new RejectedUpdate(error, rolloutProblem(candidate, result), revision);
      } else {
        this.#candidates.push(candidate);
      }
    }
  }

  /**
   * Describes a state whose stable values fail to parse, for the client report.
   *
   * The cluster only pauses a rollout if the problem starts with its key, so a rejected candidate
   * comes first. A candidate is rejected unless it fixes the new state or parses with the last
   * valid values.
   */
  #stateProblem({ issues }: ParseFailure, candidates: readonly Candidate[], lastGood: Values | undefined): string {
    const problem = problemOf(issues, lastGood ?? {}, valuesOf(this.#items));
    if (!lastGood) return problem;
    for (const candidate of [...candidates].reverse()) {
      const result = this.#parse(Object.freeze({ ...lastGood, [candidate.key]: candidate.value }));
      if (result instanceof ParseFailure && this.#with([candidate]) instanceof ParseFailure) {
        return `${rolloutProblem(candidate, result)}; ${problem}`;
      }
    }
    return problem;
  }

  of(target: string): Snapshot<T> {
    const state = this.#with(this.#candidates.filter((candidate) => includesTarget(candidate, target)));
    // Candidates that are valid individually may be invalid in combination.
    return state instanceof ParseFailure ? this.stable : state;
  }

  #with(chosen: readonly Candidate[]): Snapshot<T> | ParseFailure {
    const name = chosen.map((candidate) => candidate.key).join("\0");
    const state = this.#cache.get(name) ?? this.#build(chosen);
    if (this.#cache.size < CACHE_SIZE_MAX) this.#cache.set(name, state);
    return state;
  }

  #build(chosen: readonly Candidate[]): Snapshot<T> | ParseFailure {
    const items = new Map<string, LabeledValue>(this.#items);
    for (const { key, value, id, layer } of chosen) items.set(key, { value, env: "rollout", version: id, layer });
    const values = Object.freeze(named(valuesOf(items)));
    const result = this.#parse(values);
    if (result instanceof ParseFailure) return result;
    return Object.freeze({ value: result.value, values, ...this.#metadata, variant: variants(items) });
  }
}

/** Describes a rejected candidate. The cluster identifies the rollout by the prefix. */
function rolloutProblem({ key, value }: Candidate, { issues }: ParseFailure): string {
  return `${PREFIX}${key}: ${problemOf(issues, {}, { [key]: value })}`;
}

function valuesOf(items: ReadonlyMap<string, Pick<Item, "value">>): Values {
  return Object.fromEntries([...items].map(([key, item]) => [key, item.value]));
}

function variants(items: ReadonlyMap<string, LabeledValue>): Snapshot["variant"] {
  return (key) => {
    const item = items.get(key);
    return item?.version ? `${item.layer && `${item.layer}:`}${item.env}@${item.version}` : undefined;
  };
}
