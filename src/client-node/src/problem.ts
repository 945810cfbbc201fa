// Describes parse failures in a form that is safe to send to the server: paths and error types, but
// never values. The application's error messages aren't used, because they may quote values.

import type { Values } from "./json.js";

/** Maximum number of validation issues to include in an error. */
export const ISSUES_MAX = 10;
/** Maximum number of changed keys to list when an error has no path. */
const SUSPECTS_MAX = 3;
const TYPES = ["array", "boolean", "int", "integer", "number", "object", "record", "string"];
/** Error codes from zod, plus common ones from valibot. Custom codes are excluded because they may contain values. */
const CODES = new Set([
  ...["invalid_type", "invalid_value", "invalid_literal", "invalid_enum_value", "invalid_string", "invalid_format"],
  ...["invalid_union", "invalid_key", "too_big", "too_small", "not_multiple_of", "unrecognized_keys"],
  ...["min_value", "max_value", "min_length", "max_length", "picklist", "literal", "regex", "union"],
]);

export interface Issue {
  /** The path of the invalid field, or an empty string if unknown. */
  readonly path: string;
  readonly kind: string;
}

/** Extracts validation issues. If `secret` is set, paths stop at the key, since field names may be secret too. */
export function issuesOf(error: unknown, values: Values, secret: boolean): Issue[] {
  try {
    const { issues, constructor } = Object(error);
    if (Array.isArray(issues) && issues.length > 0) {
      return issues.slice(0, ISSUES_MAX).map(({ path = [], code, type, expected }) => {
        const steps = stepsOf(path, values).slice(0, secret ? 1 : undefined);
        return { path: steps.join("."), kind: kindOf(code ?? type, expected) };
      });
    }
    // Use the class name, because the application can set `name` to anything.
    if (error instanceof Error) return [{ path: "", kind: constructor.name || "Error" }];
  } catch {
    // The error has an `issues` array but isn't a zod error.
  }
  return [{ path: "", kind: "invalid value" }];
}

function kindOf(code: string, expected: string): string {
  const type = code === "invalid_type" ? expected : code;
  return TYPES.includes(type) ? `expected ${type}` : CODES.has(code) ? code : "invalid value";
}

/** Returns the part of a path that exists in the values, plus the missing field unless its name appears in a value. */
function stepsOf(path: unknown[], values: Values): string[] {
  const steps: string[] = [];
  let current: unknown = values;
  for (const step of path) {
    const name = String(Object(step).key ?? step);
    if (typeof current !== "object" || !current) break;
    const exists = Object.hasOwn(current, name);
    if (exists || (/^[\w./:-]+$/.test(name) && !contains(values, name))) steps.push(name);
    current = exists ? Object(current)[name] : undefined;
  }
  return steps;
}

function contains(value: unknown, text: string): boolean {
  if (typeof value === "object" && value) return Object.values(value).some((item) => contains(item, text));
  return String(value).includes(text);
}

/** Formats issues for a client report. Issues without a path are attributed to the keys that differ from `lastGood`. */
export function problemOf(issues: readonly Issue[], lastGood: Values, values: Values): string {
  const keys = Object.keys({ ...lastGood, ...values }).sort();
  const differ = (a: unknown, b: unknown) => a !== b && JSON.stringify(a) !== JSON.stringify(b);
  const changedKeys = keys.filter((key) => differ(lastGood[key], values[key]));
  const suspects = changedKeys.slice(0, SUSPECTS_MAX).join(", ") + (changedKeys.length > SUSPECTS_MAX ? ", …" : "");
  return issues.map(({ path, kind }) => `${path || suspects || "the namespace"}: ${kind}`).join("; ");
}
