// Transactions: comparisons, then one of two lists of operations, all or nothing.

import { CHANGE, ENTRY, membersOf, stored } from "./api.js";
import { InvalidOption } from "./errors.js";
import type { ChangeOptions, EntryOptions, EnvOption } from "./options.js";

interface Step {
  readonly namespace: string;
  readonly [member: string]: unknown;
}

/** A list of operations; each method returns the list itself. */
export class Ops {
  /** @internal */
  readonly steps: Step[] = [];

  /** Creates or changes an entry. */
  set(namespace: string, key: string, value: unknown, options: EntryOptions & ChangeOptions = {}): this {
    this.steps.push({ op: "set", namespace, key, value: stored(value), ...membersOf(options, [...ENTRY, ...CHANGE]) });
    return this;
  }

  /** Deletes an entry. */
  delete(namespace: string, key: string, options: EnvOption & ChangeOptions = {}): this {
    this.steps.push({ op: "delete", namespace, key, ...membersOf(options, ["env", ...CHANGE]) });
    return this;
  }

  /** Reads an entry within the transaction. */
  get(namespace: string, key: string, options: EnvOption = {}): this {
    this.steps.push({ op: "get", namespace, key, ...membersOf(options, ["env"]) });
    return this;
  }
}

/**
 * A transaction for `commit` or `propose`. When every `compare` holds, `success` runs, otherwise `failure`.
 * A list happens as a whole, under one revision, or not at all.
 */
export class Txn {
  readonly success = new Ops();
  readonly failure = new Ops();
  readonly #compare: Step[] = [];

  constructor(...options: []) {
    // Ignored, `{ env }` would let the operations go to base.
    if (options.length > 0) throw new InvalidOption("Txn takes no options; give `env` to each operation");
  }

  /** The entry must be at this version; 0: it must not exist. */
  compare(namespace: string, key: string, version: number, options: EnvOption = {}): this {
    this.#compare.push({ namespace, key, version, ...membersOf(options, ["env"]) });
    return this;
  }

  /** @internal */
  document(): object {
    return { compare: this.#compare, success: this.success.steps, failure: this.failure.steps };
  }

  /** @internal The namespace and the environment of the first operation, and the members of a proposal. */
  proposal(): { namespace: string; env: unknown; document: object } {
    if (this.failure.steps.length > 0) throw new InvalidOption("failure: a change has none; leave these out");
    // Without `env`, an operation would take that of the change instead of base.
    const placed = (steps: Step[]) => steps.map((step) => ({ ...step, env: step.env || "base" }));
    const operations = placed(this.success.steps);
    const [first] = operations;
    if (!first) throw new InvalidOption("success: a change needs a set or a delete");
    return { namespace: first.namespace, env: first.env, document: { operations, compare: placed(this.#compare) } };
  }
}

/** Chained calls end with a list, which JavaScript lets pass for its transaction. */
export function whole(txn: Txn): Txn {
  if (txn instanceof Txn) return txn;
  throw new InvalidOption("txn: give the Txn itself, not its `success`");
}
