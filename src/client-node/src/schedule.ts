// Decides when a live config sends its next report. This module does no I/O and doesn't read the
// clock.

import { PREFIX } from "./share.js";

/** Delay range for reporting a change. It is randomized because all clients see a change at the same time. */
const CHANGE_DELAY_MS = [250, 1000] as const;
/** Minimum gap between change-triggered reports, so that a burst of changes produces a single report. */
const CHANGE_GAP_MS = 5000;
const INTERVAL_MIN_MS = 1000;
const INTERVAL_MAX_MS = 600_000;
const PAUSE_FIRST_MS = 1000;
const PAUSE_MAX_MS = 30_000;
/** The cluster counts silence during a guarded rollout as a crash. */
const GUARDED_PAUSE_MAX_MS = 2000;
/** Delay after a non-retryable error, such as a missing permission. */
const SILENCE_MS = 300_000;

export interface RenderFailure {
  readonly namespace: string;
  readonly key: string;
  readonly problem: string;
}

/** Identifies a rollout in a client report. */
export interface RolloutAddress {
  readonly namespace: string;
  readonly environment: string;
  readonly key: string;
  readonly id: number;
}

export const COUNTS = ["stable_uses", "stable_failures", "candidate_uses", "candidate_failures"] as const;
export type Counts = Record<typeof COUNTS[number], number>;
export type Outcome = RolloutAddress & Readonly<Counts>;
export type Exit = "expected" | "crash";

/** A client report. Other fields are only compared for equality. */
export interface Report {
  readonly revision: number;
  readonly cluster?: string;
  readonly problem?: string;
  /** The rejected tenants of a multi-tenant live config, and the revisions that they are served. */
  readonly rejections?: readonly { tenant: string; problem: string; revision: number }[];
  readonly rejected_rollouts?: readonly (RolloutAddress & { problem: string })[];
  /** The positions in `rejected_rollouts` of the candidates that are only predicted to fail. */
  readonly predicted_rejections?: readonly number[];
  /** The candidates that only a caller without a user would fail to render. */
  readonly rollout_warnings?: readonly (RolloutAddress & { problem: string })[];
  readonly render_failures?: readonly RenderFailure[];
  /** The positions in `render_failures` of the prompts that fell back to a replaced version. */
  readonly fallback_renders?: readonly number[];
  /** The guarded rollouts, with their counts since the previous report. `exit` and `can_freeze` require this field. */
  readonly outcomes?: readonly Outcome[];
  readonly exit?: Exit;
  /** Set if the process can fall silent without having crashed. */
  readonly can_freeze?: boolean;
  readonly withheld_secrets?: readonly { namespace: string; key: string }[];
  /** The error that keeps the client from receiving updates. */
  readonly sync_error?: string;
}

/** Tracks changes, reports and responses to compute when the next report is due. The first is due immediately. */
export class Schedule {
  /** The revision for which the server requested a report. */
  requestedRevision = 0;
  #planned = -Infinity;
  #changeDue = Infinity;
  #urgentDue = Infinity;
  #lastChangeReport = -Infinity;
  #sent: Report = { revision: 0 };
  #accepted: Report = { revision: 0 };
  #hasFailed = false;
  #pauseMs = PAUSE_FIRST_MS;

  /** The time of the next report. Only an urgent change or a recovery shortens the backoff after a failure. */
  get due(): number {
    return Math.min(this.#planned, this.#hasFailed ? Infinity : this.#changeDue, this.#urgentDue);
  }

  /** Schedules an early report on change. A revision-only change is ignored unless the server requested a report. */
  changed(now: number, report: Report): void {
    const sentProblems = problemsOf(this.#sent);
    const isNew = problemsOf(report).some((problem) => problem.startsWith(PREFIX) && !sentProblems.includes(problem));
    // A newly rejected rollout never waits, because the cluster must pause it. Neither does the end of a prediction,
    // which decides whether the rollout can continue.
    const isUrgent = isNew || endsPrediction(report, this.#sent) || gains(urgentFactsOf, report, this.#sent);
    if (isUrgent) this.#urgentDue = Math.min(this.#urgentDue, now);
    const isRequested = this.#sent.revision < this.requestedRevision;
    const relevant = (name: string, value: unknown) => {
      // The message of an outage varies between attempts.
      if (name === "sync_error") return true;
      // The server shortens the interval if it needs counts.
      if (COUNTS.some((count) => count === name)) return undefined;
      return name === "revision" && !isRequested ? undefined : value;
    };
    const isSame = JSON.stringify(report, relevant) === JSON.stringify(this.#sent, relevant);
    if (isSame || this.#changeDue !== Infinity) return;
    this.#changeDue = Math.max(now + between(...CHANGE_DELAY_MS), this.#lastChangeReport + CHANGE_GAP_MS);
  }

  /** Records that the watch works again or the token has changed. A node may list the client as locked out. */
  recovered(now: number): void {
    this.#urgentDue = Math.min(this.#urgentDue, now);
  }

  /**
   * Returns true if a report has a problem that the last accepted report didn't have. The cluster keeps an exited
   * client's rejections, so the end of a prediction counts too.
   */
  hasUnreportedProblem(report: Report): boolean {
    // A node may have received the last report, even if its response hasn't arrived.
    if (endsPrediction(report, this.#accepted) || endsPrediction(report, this.#sent)) return true;
    return gains(problemsOf, report, this.#accepted);
  }

  /** Returns true if a report has an exit, and no node has accepted that exit or the report's counts. */
  hasUnreportedExit({ exit, outcomes = [] }: Report): boolean {
    return exit !== undefined && (exit !== this.#accepted.exit || outcomes.some(hasCounts));
  }

  /** Records that a report is being sent. */
  sending(now: number, report: Report): void {
    if (this.#changeDue <= now) this.#lastChangeReport = now;
    this.#sent = report;
    this.#changeDue = this.#urgentDue = Infinity;
  }

  /** Schedules the next report without jitter, because the server staggers the intervals itself. */
  accepted(now: number, intervalMs: number): void {
    this.#planned = now + Math.min(Math.max(intervalMs, INTERVAL_MIN_MS), INTERVAL_MAX_MS);
    this.#accepted = this.#sent;
    this.#hasFailed = false;
    this.#pauseMs = PAUSE_FIRST_MS;
  }

  /** Records a failed report. `status` is undefined if there was no response. */
  failed(now: number, status: number | undefined): void {
    this.#hasFailed = true;
    if (status === undefined || status === 429 || status >= 500) {
      this.#planned = now + Math.min(this.#pauseMs, this.#sent.outcomes ? GUARDED_PAUSE_MAX_MS : Infinity);
      this.#pauseMs = Math.min(2 * this.#pauseMs, PAUSE_MAX_MS);
    } else {
      this.#planned = now + SILENCE_MS;
    }
  }
}

/** Returns the problem of the client itself, and of each tenant, rollout or prompt followed by its identity. */
function problemsOf(report: Report): string[] {
  const { problem, rejections = [], rejected_rollouts: rollouts = [], render_failures: failures = [] } = report;
  return [
    ...(problem ? [problem] : []),
    ...rejections.map((each) => `${each.problem}\0${each.tenant}`),
    ...rollouts.map((each) => [each.problem, each.namespace, each.environment, each.id].join("\0")),
    ...failures.map((each) => [each.problem, each.namespace, each.key].join("\0")),
    ...(report.rollout_warnings ?? []).map((each) => `warning\0${nameOf(each)}`),
    ...fallbacksOf(report),
  ];
}

function fallbacksOf({ fallback_renders: positions = [], render_failures: failures }: Report): string[] {
  return positions.map((index) => `fallback\0${JSON.stringify(failures?.[index])}`);
}

/** Returns what the cluster must learn before the process can die or a waiting write can finish. */
function urgentFactsOf(report: Report): string[] {
  const { outcomes = [], can_freeze: canFreeze, exit } = report;
  const facts = [...outcomes.map(nameOf), ...fallbacksOf(report)];
  if (canFreeze) facts.push("can_freeze");
  if (exit) facts.push(exit);
  return facts;
}

/** Returns true if `report` has an item that `known` doesn't have. */
function gains(itemsOf: (report: Report) => string[], report: Report, known: Report): boolean {
  const knownItems = itemsOf(known);
  return itemsOf(report).some((item) => !knownItems.includes(item));
}

export function nameOf({ namespace, environment, key, id }: RolloutAddress): string {
  return `${namespace}\0${environment}\0${key}\0${id}`;
}

export function hasCounts(counts: Counts): boolean {
  return COUNTS.some((name) => counts[name] > 0);
}

function predictionsOf(report: Report): string[] {
  return (report.predicted_rejections ?? []).map((index) => JSON.stringify(report.rejected_rollouts?.[index]));
}

/** Returns true if a prediction in `known` has been withdrawn, or has become a failure. */
function endsPrediction(report: Report, known: Report): boolean {
  const predictions = predictionsOf(report);
  return predictionsOf(known).some((each) => !predictions.includes(each));
}

function between(min: number, max: number): number {
  return min + Math.random() * (max - min);
}
