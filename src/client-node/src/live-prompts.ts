// Selects the prompts of a live config, and tracks those that fail to render.
//
// A user in a rollout has two prompts, the candidate and the stable prompt, and each is the other's
// backup. The candidate comes first until it fails with arguments that the stable prompt accepts. A
// predicted failure is only reported, so that a successful render can still disprove it.

import { type Candidate, isSameRollout, type Item } from "./entries.js";
import { ParseError } from "./errors.js";
import { Predictions } from "./predictions.js";
import { isPrompt, labeledPrompt, NOT_A_PROMPT, type Prompt, type Render, renderProblem } from "./prompt.js";
import type { RenderFailure } from "./schedule.js";
import { now } from "./scope.js";
import { PREFIX } from "./share.js";
import type { RejectedRollout, Snapshot, Snapshots } from "./snapshot.js";
import type { Status } from "./status.js";

const FAILURES_MAX = 8;
/** How long a prompt is reported after its last failure. */
const FAILURE_LIFETIME_MS = 300_000;

/** A request for a prompt. `stable` is undefined if the prompt comes from the `fallback` option. */
interface Lookup {
  readonly tenant: string;
  readonly key: string;
  readonly stable: Item | undefined;
}

interface Rejection extends RejectedRollout {
  /** The first tenant that noticed. */
  readonly tenant: string;
}

const idOf = ({ layer, env, key, rolloutId }: Item) => `${layer}\0${env}\0${key}\0${rolloutId}`;
const versionOf = (item: Item | undefined) => item && `${idOf(item)}\0${item.version}`;

export class LivePrompts {
  readonly #rejected = new Map<string, Rejection>();
  readonly #predictions = new Predictions();
  readonly #failures = new Map<string, Lookup & RenderFailure & { failedAt: number }>();

  constructor(private readonly view: Status<any>) {}

  /** Returns the prompt in `snapshot`, which is one of a tenant's `snapshots`. */
  get<T>(tenant: string, key: string, snapshots: Snapshots<T>, snapshot: Snapshot<T>): Prompt {
    const { view } = this;
    if (snapshots.state.entries.withheld.has(key)) {
      const hint = "list it in `secrets`, and grant the reveal permission";
      throw new ParseError(`${key}: entry not found in ${view.namespace}, because it is a withheld secret; ${hint}`);
    }
    const served = snapshots.state.entries.stable.get(key);
    const lookup = { tenant, key, stable: snapshot.source === "fallback" ? undefined : served };
    const item = served ?? view.fallbackEntries(tenant)?.stable.get(key);
    if (!item) {
      const hint = Object.hasOwn(snapshot.values, `prompt/${key}`) ? `; did you mean prompt/${key}?` : "";
      throw new ParseError(`${key}: entry not found in ${view.namespace}${hint}`);
    }
    const candidate = snapshots.candidates.find((each) => each.key === key && each.value === snapshot.values[key]);
    const recover = (render: Render): Prompt | undefined => {
      const stableProblem = renderProblem(key, item.value, render, view.reveal);
      if (candidate) {
        const problem = renderProblem(key, candidate.value, render, false);
        if (!problem) return newPrompt(candidate);
        // If the stable prompt fails too, the arguments are more likely wrong than the candidate.
        // A predicted failure is the exception: the caller may pass only the candidate's variables.
        if (stableProblem && this.#rejection(candidate)?.isPredicted) {
          this.#reject(tenant, candidate, problem);
        } else if (!stableProblem || !isPrompt(item.value)) {
          this.#reject(tenant, candidate, problem);
          return stableProblem ? undefined : stablePrompt();
        }
      }
      if (stableProblem) this.#fail(lookup, stableProblem);
      return undefined;
    };
    const rendered = (names: Iterable<string>, isChat: boolean) => this.#recordRender(lookup, names, isChat);
    const observer = { recover, rendered };
    const newPrompt = ({ value }: Candidate) => {
      return labeledPrompt(value, view.namespace, key, snapshot.variant(key), observer);
    };
    const stablePrompt = () => {
      const variant = lookup.stable ? snapshots.stable.variant(key) : "fallback";
      return labeledPrompt(item.value, view.namespace, key, variant, observer);
    };

    const hasStable = isPrompt(item.value);
    const replacesChatWithText = hasStable && typeof item.value !== "string" && typeof candidate?.value === "string";
    if (candidate && isPrompt(candidate.value) && !replacesChatWithText) {
      return hasStable && this.#hasFailed(candidate) ? stablePrompt() : newPrompt(candidate);
    }
    if (!hasStable) {
      this.#fail(lookup, NOT_A_PROMPT);
      throw new ParseError(`${key}: ${NOT_A_PROMPT}`);
    }
    if (candidate) this.#reject(tenant, candidate, NOT_A_PROMPT);
    return stablePrompt();
  }

  /** Updates the predicted rejections of a tenant's newest candidates. Returns true if they changed. */
  predict(tenant: string): boolean {
    if (this.#predictions.isEmpty) return false;
    const entries = this.view.latestEntries(tenant);
    if (!entries) return false;
    let hasChanged = false;
    for (const candidate of entries.candidates()) {
      if (this.#predictCandidate(tenant, entries.get(candidate.key)!, candidate)) hasChanged = true;
    }
    return hasChanged;
  }

  #predictCandidate(tenant: string, stable: Item, candidate: Candidate): boolean {
    const known = this.#rejection(candidate);
    if (known && !known.isPredicted) return false;
    const failure = this.#predictions.failure(stable, candidate);
    if (!failure) return known !== undefined && this.#rejected.delete(idOf(candidate.rollout));
    if (known?.problem.endsWith(failure.problem) && this.#isRunning(known.tenant, candidate)) return false;
    // The shared layers may only parse together with a tenant's values.
    const reader = [tenant, failure.tenant].find((name) => this.#canRender(name, candidate));
    if (reader === undefined) return false;
    this.view.announce(this.#addRejection(reader, candidate, failure.problem, { isPredicted: true }));
    return true;
  }

  #recordRender({ tenant, stable }: Lookup, names: Iterable<string>, isChat: boolean): void {
    if (!stable || !this.#predictions.record(tenant, stable, names, isChat)) return;
    const changes = [tenant, ...this.view.tenantsWithRolloutOf(stable)].map((name) => this.predict(name));
    if (changes.includes(true)) this.view.problemsChanged();
  }

  /** Forgets the rejections of rollouts that have ended, are overridden or have a new candidate. */
  forgetEnded(): void {
    this.#rejected.forEach(({ tenant, candidate }, id) => {
      if (!this.#isRunning(tenant, candidate)) this.#rejected.delete(id);
    });
  }

  /** Returns the rollouts whose candidates failed to render, or are predicted to fail. */
  rejected(): Rejection[] {
    this.forgetEnded();
    return [...this.#rejected.values()];
  }

  /** Returns the served prompts that recently failed to render without a backup. */
  failures(): RenderFailure[] {
    this.#failures.forEach((failure, id) => {
      if (now() - failure.failedAt >= FAILURE_LIFETIME_MS || !this.#isServed(failure)) this.#failures.delete(id);
    });
    return [...this.#failures.values()].map(({ namespace, key, problem }) => ({ namespace, key, problem }));
  }

  #isRunning(tenant: string, { rollout }: Candidate): boolean {
    const candidates = this.view.servedEntries(tenant)?.candidates() ?? [];
    return isSameRollout(rollout, candidates.find((each) => each.rollout.key === rollout.key)?.rollout);
  }

  #isServed({ tenant, key, stable }: Lookup): boolean {
    return versionOf(this.view.servedEntries(tenant)?.stable.get(key)) === versionOf(stable);
  }

  /** Returns true if a tenant receives the candidate, and `parse` hasn't already rejected it. */
  #canRender(tenant: string, candidate: Candidate): boolean {
    if (!this.#isRunning(tenant, candidate)) return false;
    return !this.view.invalidRollouts(tenant).some((each) => each.candidate.key === candidate.key && !each.combination);
  }

  #rejection({ rollout }: Candidate): Rejection | undefined {
    const rejection = this.#rejected.get(idOf(rollout));
    return isSameRollout(rollout, rejection?.candidate.rollout) ? rejection : undefined;
  }

  #hasFailed(candidate: Candidate): boolean {
    return this.#rejection(candidate)?.isPredicted === false;
  }

  #reject(tenant: string, candidate: Candidate, reason: string): void {
    // The application may have kept the prompt beyond the end of its rollout.
    if (this.#hasFailed(candidate) || !this.#isRunning(tenant, candidate)) return;
    const isAnnounced = this.#rejection(candidate) !== undefined;
    const error = this.#addRejection(tenant, candidate, reason, { isPredicted: false });
    this.view.problemsChanged();
    if (!isAnnounced) this.view.announce(error);
  }

  #addRejection(tenant: string, candidate: Candidate, reason: string, kind: { isPredicted: boolean }): ParseError {
    const problem = `${PREFIX}${candidate.key}: ${reason}`;
    const error = new ParseError(problem, this.view.revision);
    this.#rejected.set(idOf(candidate.rollout), { tenant, candidate, problem, error, ...kind });
    return error;
  }

  #fail(lookup: Lookup, problem: string): void {
    const namespace = lookup.stable?.layer || this.view.namespace.split(",").at(-1)!;
    const id = `${namespace}\0${lookup.key}`;
    const known = this.#failures.get(id);
    if (known && versionOf(known.stable) === versionOf(lookup.stable)) {
      // Keep the first problem, so that requests that fail in different ways don't cause more reports.
      known.failedAt = now();
    } else if ((known || this.#failures.size < FAILURES_MAX) && this.#isServed(lookup)) {
      this.#failures.set(id, { ...lookup, namespace, problem, failedAt: now() });
      this.view.problemsChanged();
    }
  }
}
