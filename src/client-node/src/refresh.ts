// Catches up a process that has been frozen, such as a serverless function.
//
// After a freeze, the monotonic clock may not have advanced, a buffered watch message looks new, and
// the connection may have been dropped silently. So a refresh replaces the watch, and the new watch
// reloads the values.

import type { Core } from "./core.js";
import { Closed } from "./errors.js";
import { now, Scope, Stop } from "./scope.js";

/** Nodes send a bookmark every 4.5 seconds. After a longer silence, a message may be old. */
const SILENCE_MS = 6000;

/** A point in time on both clocks. */
class Moment {
  readonly #monotonic: number;
  readonly #wall: number;

  constructor(agoMs = 0) {
    this.#monotonic = now() - agoMs;
    this.#wall = Date.now() - agoMs;
  }

  ageMs(at = new Moment()): number {
    const elapsed = at.#monotonic - this.#monotonic;
    return elapsed < 0 ? 0 : Math.max(elapsed, at.#wall - this.#wall);
  }
}

/** One iteration of the watch loop. */
class Attempt {
  readonly stop = new Stop();
  readonly startedAt = new Moment();
  isLoading = true;
  hasWaiters = false;
  #resolve!: (hasFailed: boolean) => void;
  readonly hasFailed = new Promise<boolean>((resolve) => (this.#resolve = resolve));

  finishLoading(hasFailed: boolean): void {
    this.isLoading = this.hasWaiters = false;
    this.#resolve(hasFailed);
  }
}

/** Connects the callers of `refresh` to the watch loop. */
export class Refresher {
  attempt = new Attempt();
  #currentAt = new Moment(Infinity);

  constructor(private readonly core: Core) {}

  recordInitialLoad(ageMs: number): void {
    this.#currentAt = new Moment(ageMs);
  }

  /** Records a processed watch message. Processing an attempt's first message includes the reload. */
  recordMessage(): void {
    if (this.attempt.isLoading) this.#currentAt = this.attempt.startedAt;
    else if (this.#currentAt.ageMs() <= SILENCE_MS) this.#currentAt = new Moment();
    this.attempt.finishLoading(false);
  }

  nextAttempt(): void {
    this.attempt.stop.stop(new Closed("the watch was replaced"));
    this.attempt.finishLoading(false);
    this.attempt = new Attempt();
  }

  /** Waits until the cluster's state is at most `maxAgeMs` old. Returns false on a failure or timeout. */
  async wait(maxAgeMs: number, timeoutMs: number, scope: Scope): Promise<boolean> {
    const [calledAt, deadline] = [new Moment(), now() + timeoutMs];
    while (this.#currentAt.ageMs(calledAt) > maxAgeMs) {
      // Concurrent callers share a reload, unless the reload itself may have been frozen.
      if (!this.attempt.isLoading || this.attempt.startedAt.ageMs() > this.core.settings.timeoutMs) {
        this.core.transport.closeIdle();
        this.nextAttempt();
      }
      this.attempt.hasWaiters = true;
      if ((await scope.wait(this.attempt.hasFailed, deadline - now()).catch(() => true)) !== false) return false;
    }
    return true;
  }
}
