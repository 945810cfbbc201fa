// The times at which a live configuration reports, without input, output or a clock.

/** After a change. It is random, as all applications hear of a change at once. */
const CHANGE_DELAY_MS = [250, 1000] as const;
/** Between two reports that changes cause, so that a burst costs one. */
const CHANGE_GAP_MS = 5000;
const INTERVAL_MIN_MS = 1000;
const INTERVAL_MAX_MS = 600_000;
const PAUSE_FIRST_MS = 1000;
const PAUSE_MAX_MS = 30_000;
/** After a refusal that the next attempt would get too, as from an older node. */
const SILENCE_MS = 300_000;

/** The schedule reads the revision, and compares the rest. */
export interface Report {
  readonly revision: number;
}

/** Is told of changes, reports and answers, and says when the next report is due. The first is due at once. */
export class Schedule {
  /** The revision that a node has asked about. */
  asked = 0;
  #planned = -Infinity;
  #forChange = Infinity;
  #lastForChange = -Infinity;
  #sent: Report = { revision: 0 };
  #hasFailed = false;
  #pauseMs = PAUSE_FIRST_MS;

  /** The time of the next report. No change shortens the wait after a failure. */
  get due(): number {
    return this.#hasFailed ? this.#planned : Math.min(this.#planned, this.#forChange);
  }

  /** This would be the report. A new revision alone waits for the next regular one, unless a node has asked. */
  changed(now: number, report: Report): void {
    const { revision } = this.#sent.revision < this.asked ? report : this.#sent;
    if (JSON.stringify({ ...report, revision }) === JSON.stringify(this.#sent) || this.#forChange !== Infinity) return;
    this.#forChange = Math.max(now + between(...CHANGE_DELAY_MS), this.#lastForChange + CHANGE_GAP_MS);
  }

  /** This report leaves now. */
  sending(now: number, report: Report): void {
    if (this.#forChange <= now) this.#lastForChange = now;
    this.#sent = report;
    this.#forChange = Infinity;
  }

  /** The node wants the next one after exactly this interval: it spreads the reports itself. */
  accepted(now: number, intervalMs: number): void {
    this.#planned = now + Math.min(Math.max(intervalMs, INTERVAL_MIN_MS), INTERVAL_MAX_MS);
    this.#hasFailed = false;
    this.#pauseMs = PAUSE_FIRST_MS;
  }

  /** The answer had this status; undefined without an answer. */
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

function between(least: number, most: number): number {
  return least + Math.random() * (most - least);
}
