// Calls the listeners of a live configuration, and knows for reports whether they have taken the newest state.

/** Of a state. */
export interface Position {
  readonly cluster: string;
  readonly revision: number;
}

export class Uptake {
  /** The last state that they took, while they work on a newer one or have failed with it. */
  held: Position | undefined;
  /** Of the last state that they are through with. It has no message, as that may quote a value. */
  problem: string | undefined;
  /** While they work: the revision that they were through with before. */
  judged: number | undefined;
  /** Called when they are through. */
  settled = () => {};
  #rounds = 0;

  constructor(private readonly log: (error: unknown) => void) {}

  /** Gives them the state that follows `before`. It waits only for those that return a promise. */
  async tell(listeners: readonly (() => unknown)[], before: Position): Promise<void> {
    const round = ++this.#rounds;
    this.held ??= before;
    this.judged ??= before.revision;
    let problem: string | undefined;
    const failed = (error: unknown) => {
      problem ??= `onChange: ${(error instanceof Error && error.constructor.name) || "Error"}`;
      this.log(error);
    };
    const working = [];
    for (const listener of listeners) {
      try {
        const result = listener();
        if (isPromise(result)) working.push(Promise.resolve(result).catch(failed));
      } catch (error) {
        failed(error);
      }
    }
    if (working.length > 0) await Promise.all(working);
    // The newest state decides.
    if (round !== this.#rounds) return;
    this.problem = problem;
    this.judged = undefined;
    if (!problem) this.held = undefined;
    this.settled();
  }
}

/** Lets an async listener finish before it gets the newest state. Overlapping calls could end on an older one. */
export function inTurn<S>(listener: (state: S) => unknown): (state: S) => unknown {
  let running: Promise<unknown> | undefined;
  let waiting: Promise<unknown> | undefined;
  let newest: S;
  return function call(state: S): unknown {
    newest = state;
    if (running) {
      return (waiting ??= running.then(() => {
        waiting = undefined;
        return call(newest);
      }));
    }
    const result = listener(state);
    const end = () => (running = undefined);
    if (isPromise(result)) running = Promise.resolve(result).then(end, end);
    return result;
  };
}

function isPromise(result: unknown): boolean {
  return typeof Object(result).then === "function";
}
