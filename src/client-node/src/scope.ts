// All waiting of this package: bounded by a time, and ended early by a `close` or a signal.
// Connections never keep the process alive. The timer of a wait does, unless the wait is in the background.

import type { Signal } from "./options.js";

/** Something that ends waits: a client, a watch, a live configuration or a signal. */
export class Stop {
  static readonly #ofSignals = new WeakMap<Signal, Stop>();
  readonly listeners = new Set<(reason: unknown) => void>();
  stopped = false;
  reason: unknown;

  /** One for each signal, since Node warns of a leak at the eleventh listener. */
  static of(signal: Signal): Stop {
    if (typeof signal?.addEventListener !== "function") throw new TypeError("signal: must be an AbortSignal");
    const known = Stop.#ofSignals.get(signal);
    if (known) return known;
    const made = new Stop();
    Stop.#ofSignals.set(signal, made);
    if (signal.aborted) made.stop(signal.reason);
    else signal.addEventListener("abort", () => made.stop(signal.reason));
    return made;
  }

  stop(reason: unknown): void {
    if (this.stopped) return;
    this.stopped = true;
    this.reason = reason;
    for (const listener of [...this.listeners]) listener(reason);
  }
}

export const TIMED_OUT = Symbol("timed out");

export class Scope {
  constructor(private readonly stops: readonly Stop[], private readonly background = false) {}

  /** A scope that this ends too. */
  and(stop: Stop | Signal | undefined): Scope {
    if (stop === undefined) return this;
    return new Scope([...this.stops, stop instanceof Stop ? stop : Stop.of(stop)], this.background);
  }

  inBackground(): Scope {
    return new Scope(this.stops, true);
  }

  get stopped(): boolean {
    return this.stops.some((stop) => stop.stopped);
  }

  /** Throws the reason if it has ended. */
  check(): void {
    for (const stop of this.stops) if (stop.stopped) throw stop.reason;
  }

  /** Returns the function that takes the listener away. */
  onStop(listener: (reason: unknown) => void): () => void {
    for (const stop of this.stops) stop.listeners.add(listener);
    return () => this.stops.forEach((stop) => stop.listeners.delete(listener));
  }

  wait<T>(step: Promise<T>, ms: number): Promise<T | typeof TIMED_OUT> {
    let release = () => {};
    let timer: ReturnType<typeof setTimeout> | undefined;
    return new Promise<T | typeof TIMED_OUT>((resolve, reject) => {
      // First, so that a step that fails later is no unhandled rejection.
      step.then(resolve, reject);
      this.check();
      release = this.onStop(reject);
      timer = setTimeout(() => resolve(TIMED_OUT), Math.max(ms, 1));
      if (this.background) timer.unref();
    }).finally(() => {
      release();
      clearTimeout(timer);
    });
  }

  async sleep(ms: number): Promise<void> {
    await this.wait(new Promise(() => {}), ms);
  }
}

/** Milliseconds that a change of the clock does not move. */
export function now(): number {
  return performance.now();
}

/** A random time up to a growing bound, so that clients that failed together do not retry together. */
export function backoff(failures: number, mostMs = 1000): number {
  return Math.random() * Math.min(25 * 2 ** Math.min(failures, 16), mostMs);
}
