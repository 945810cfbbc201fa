// Transaction builders.

import { CHANGE, ENTRY, fieldsOf, stored } from "./api.js";
import { identify } from "./copies.js";
import { InvalidOption } from "./errors.js";
import type { ChangeOptions, EntryOptions, EnvOption } from "./options.js";

interface Step {
  readonly namespace: string;
  readonly [field: string]: unknown;
}

/** A list of transaction operations. Methods can be chained. */
export class Ops {
  /** @internal */
  readonly steps: Step[] = [];

  /** Creates or updates an entry. */
  set(namespace: string, key: string, value: unknown, options: EntryOptions & ChangeOptions = {}): this {
    this.steps.push({ op: "set", namespace, key, value: stored(value), ...fieldsOf(options, [...ENTRY, ...CHANGE]) });
    return this;
  }

  /** Deletes an entry. */
  delete(namespace: string, key: string, options: EnvOption & ChangeOptions = {}): this {
    this.steps.push({ op: "delete", namespace, key, ...fieldsOf(options, ["env", ...CHANGE]) });
    return this;
  }

  /** Reads an entry within the transaction. */
  get(namespace: string, key: string, options: EnvOption = {}): this {
    this.steps.push({ op: "get", namespace, key, ...fieldsOf(options, ["env"]) });
    return this;
  }
}

/**
 * A transaction to pass to `commit` or `propose`.
 *
 * If all comparisons match, the `success` operations run. Otherwise, the `failure` operations run.
 * The operations are applied atomically, in a single revision.
 */
export class Txn {
  readonly success = new Ops();
  readonly failure = new Ops();
  readonly #compare: Step[] = [];

  constructor(...options: []) {
    // Silently ignoring `{ env }` would apply the operations to the base environment.
    if (options.length > 0) throw new InvalidOption("Txn does not accept options; pass `env` to each operation");
  }

  /** Requires an entry to be at the specified version. Use 0 to require that the entry doesn't exist. */
  compare(namespace: string, key: string, version: number, options: EnvOption = {}): this {
    this.#compare.push({ namespace, key, version, ...fieldsOf(options, ["env"]) });
    return this;
  }

  /** @internal */
  document(): object {
    return { compare: this.#compare, success: this.success.steps, failure: this.failure.steps };
  }

  /** @internal Builds a proposal request, using the first operation's namespace and environment. */
  proposal(): { namespace: string; env: unknown; document: object } {
    if (this.failure.steps.length > 0) throw new InvalidOption("failure: proposals do not support failure operations");
    // Set `env` explicitly, or operations would default to the proposal's environment instead of
    // base.
    const withEnv = (steps: Step[]) => steps.map((step) => ({ ...step, env: step.env || "base" }));
    const operations = withEnv(this.success.steps);
    const [first] = operations;
    if (!first) throw new InvalidOption("success: a proposal requires at least one set or delete");
    return { namespace: first.namespace, env: first.env, document: { operations, compare: withEnv(this.#compare) } };
  }
}

identify({ Txn });

/** Catches a common mistake in untyped code: passing the `Ops` returned by a method chain instead of the `Txn`. */
export function checkTxn(txn: Txn): Txn {
  if (txn instanceof Txn) return txn;
  throw new InvalidOption("txn: expected a Txn; pass the transaction, not `txn.success`");
}
