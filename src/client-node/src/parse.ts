// Runs the application's `parse` function and formats its errors without leaking secrets.

import { singleton } from "./copies.js";
import { messageOf, ParseError } from "./errors.js";
import { freeze, Values } from "./json.js";
import { type Issue, ISSUES_MAX, issuesOf } from "./problem.js";

/** A parse failure. `detail` is shown to the application, and `issues` is reported to the server. */
export class ParseFailure {
  constructor(readonly detail: string, readonly issues: readonly Issue[]) {}
}

/** Maps object values back to their keys, so that prompt errors can include the key. */
export const keys = singleton("keys", () => new WeakMap<object, string>());

export function named(values: Values): Values {
  for (const [key, value] of Object.entries(values)) if (typeof value === "object" && value) keys.set(value, key);
  return values;
}

/**
 * Calls `parse` on `input`, which is `values` or a copy of them, and returns the result or the failure.
 *
 * @param copies - The objects that make up the copy. Other objects in the result belong to the application, and
 * aren't frozen.
 */
export function parsed<T>(
  parse: (values: Values) => T,
  values: Values,
  input: Values,
  secret: boolean,
  copies?: ReadonlySet<object>,
): { value: T } | ParseFailure {
  try {
    const value = parse(input);
    if (typeof Object(value).then !== "function") return { value: copies ? freeze(value, copies) : value };
    Promise.resolve(value).catch(() => {});
    const kind = "returned a promise; pass a function that is not async";
    return new ParseFailure(`parse: ${kind}`, [{ path: "parse", kind }]);
  } catch (error) {
    const detail = error instanceof ParseError ? error.detail : describe(error, secret);
    return new ParseFailure(detail, issuesOf(error, values, secret));
  }
}

/** Formats an application error. If `secret` is set, messages are omitted and only types and locations remain. */
export function describe(error: unknown, secret: boolean): string {
  try {
    const { issues, name, message, stack } = Object(error);
    // Summarize zod and valibot errors, whose default messages are long and may quote the input.
    if (Array.isArray(issues) && issues.length > 0) {
      return issues.slice(0, ISSUES_MAX).map((issue) => formatIssue(issue, secret)).join("; ");
    }
    const kind = typeof name === "string" ? name : "unknown error";
    if (!secret) return `${kind}: ${messageOf(error)}`;
    // Skip the message at the start of the stack trace, since it may contain lines that look like
    // frames.
    const end = typeof stack === "string" ? stack.indexOf(`${message}\n`) : -1;
    const frame = end < 0 ? undefined : /^ {4}(at .*:\d+\)?)$/m.exec(stack.slice(end + message.length))?.[1];
    return frame ? `${kind} ${frame}` : kind;
  } catch {
    return "unprintable error";
  }
}

function formatIssue(
  issue: { path?: unknown[]; message: string; code?: string; type?: string },
  secret: boolean,
): string {
  const path = issue.path?.map((step) => String(Object(step).key ?? step)).join(".") || "the namespace";
  return `${path}: ${secret ? issue.code ?? issue.type ?? "invalid value" : issue.message}`;
}
