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
/** Delay after a non-retryable error, such as from an older server that doesn't support reports. */
const SILENCE_MS = 300_000;

export interface RenderFailure {
  readonly namespace: string;
  readonly key: string;
  readonly problem: string;
}

/** A client report. Other fields are only compared for equality. */
export interface Report {
  readonly revision: number;
  readonly cluster?: string;
  readonly problem?: string;
  /** The rejected tenants of a multi-tenant live config, and the revisions that they are served. */
  readonly rejections?: readonly { tenant: string; problem: string; revision: number }[];
  readonly rejected_rollouts?: readonly (RenderFailure & { environment: string; id: number })[];
  /** The positions in `rejected_rollouts` of the candidates that are only predicted to fail. */
  readonly predicted_rejections?: readonly number[];
  readonly render_failures?: readonly RenderFailure[];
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

  /** The time of the next report. Only a rejected rollout or a recovery shortens the backoff after a failure. */
  get due(): number {
    return Math.min(this.#planned, this.#hasFailed ? Infinity : this.#changeDue, this.#urgentDue);
  }

  /** Schedules an early report on change. A revision-only change is ignored unless the server requested a report. */
  changed(now: number, report: Report): void {
    const sentProblems = problemsOf(this.#sent);
    const isNew = problemsOf(report).some((problem) => problem.startsWith(PREFIX) && !sentProblems.includes(problem));
    // A newly rejected rollout never waits, because the cluster must pause it. Neither does the end of a prediction,
    // which decides whether the rollout can continue.
    if (isNew || endsPrediction(report, this.#sent)) this.#urgentDue = Math.min(this.#urgentDue, now);
    const isRequested = this.#sent.revision < this.requestedRevision;
    const relevant = (name: string, value: unknown) => {
      // The message of an outage varies between attempts.
      if (name === "sync_error") return true;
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
    const reported = problemsOf(this.#accepted);
    return problemsOf(report).some((problem) => !reported.includes(problem));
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
      this.#planned = now + this.#pauseMs;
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
  ];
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
