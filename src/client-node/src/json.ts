// Lossless JSON handling. Integers larger than 2^53 are parsed as strings, and documents can be
// split into raw fields without parsing their values.

import { identify } from "./copies.js";
import { orderedKeys, originals, storedNumber } from "./exact.js";

/** A JSON value. Numbers that JavaScript can't represent, such as integers above 2^53, are returned as strings. */
export type Json = null | boolean | number | string | readonly Json[] | { readonly [name: string]: Json };

/** The values in a namespace, indexed by key. */
export type Values = { readonly [key: string]: Json };

/** Raw JSON that is sent to the server verbatim, e.g. `new JsonText("1.0")` or `new JsonText(entry.text)`. */
export class JsonText {
  constructor(readonly text: string) {
    if (typeof text !== "string" || !isJson(text)) throw new TypeError("JsonText: text is not valid JSON");
  }
}

identify({ JsonText });

const STRING = String.raw`"[^"\\]*(?:\\.[^"\\]*)*"`;
const STRING_OR_NUMBER = new RegExp(String.raw`${STRING}|-?\d[\d.eE+-]*`, "g");
const STRING_OR_MARK = new RegExp(String.raw`${STRING}|[[\]{},:]`, "g");
/** Matches JSON that may contain a large number or an integer-like key. */
const INEXACT = /\d{16}|\d[eE]\+?\d{3}|"(?:\d|\\u003\d){1,10}"\s*:/;
/** Exceeds the maximum nesting depth that the server accepts. */
const DEPTH_MAX = 512;

/** @internal */
export function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    // Discard the error, because its message quotes the input.
    return false;
  }
}

/** @internal Parses valid JSON, returning numbers that JavaScript can't represent as strings. */
export function read(text: string): Json {
  if (!INEXACT.test(text)) return JSON.parse(text);
  const integer = /^-?\d+$/;
  const value = JSON.parse(
    text.replace(STRING_OR_NUMBER, (token) => {
      const fits = integer.test(token) ? Number.isSafeInteger : Number.isFinite;
      return token.startsWith('"') || fits(Number(token)) ? token : `"${token}"`;
    }),
  );
  recordOriginals(value, text);
  return value;
}

function recordOriginals(value: any, text: string): void {
  if (typeof value !== "object" || !INEXACT.test(text)) return;
  const fields = Array.isArray(value) ? Object.entries(parts(text)) : [...members(text)];
  const numbers = new Map(fields.filter(([name, raw]) => value[name] === raw));
  const isReordered = Object.keys(value).some((name, index) => name !== fields[index]![0]);
  const order = isReordered ? fields.map(([name]) => name) : undefined;
  if (order || numbers.size > 0) originals.set(value, { order, numbers });
  for (const [name, raw] of fields) recordOriginals(value[name], raw);
}

/** @internal Splits valid JSON into raw array items, or into alternating object keys and values. */
export function parts(text: string): string[] {
  const result: string[] = [];
  let depth = 0;
  let start = 0;
  for (const { 0: token = "", index = 0 } of text.matchAll(STRING_OR_MARK)) {
    if (token === "{" || token === "[") {
      if (depth++ === 0) start = index + 1;
    } else if (token === "}" || token === "]" ? --depth === 0 : depth === 1 && !token.startsWith('"')) {
      const part = text.slice(start, index).trim();
      if (part) result.push(part);
      start = index + 1;
    }
  }
  return result;
}

/** @internal Returns the raw JSON of each field in an object. */
export function members(text: string): Map<string, string> {
  const all = parts(text);
  return new Map(all.flatMap((part, index) => (index % 2 ? [] : [[JSON.parse(part), all[index + 1]!]])));
}

/** @internal Like `JSON.stringify`, but throws a `TypeError` instead of dropping a value or replacing it with null. */
export function write(input: unknown, path = "value", depth = 0): string {
  if (input instanceof JsonText) return input.text;
  if (Object(JSON).isRawJSON?.(input)) return Object(input).rawJSON;
  if (depth > DEPTH_MAX) throw new TypeError("value: nested too deeply or contains a circular reference");
  const value: unknown = typeof Object(input).toJSON === "function" ? Object(input).toJSON() : input;
  if (value === null || typeof value === "boolean" || typeof value === "bigint") return String(value);
  if (typeof value === "string") {
    if (/\p{Surrogate}/u.test(value)) throw new TypeError(`${path}: string contains an unpaired surrogate`);
    return JSON.stringify(value);
  }
  if (typeof value === "number") {
    if (!Number.isFinite(value)) throw new TypeError(`${path}: ${value} is not JSON serializable`);
    // Use exponent notation, or the number would look like an exact integer and be read back as a
    // string.
    return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
  }
  const field = (name: string, item: unknown, itemPath: string) => {
    return storedNumber(value as object, name) ?? write(item, itemPath, depth + 1);
  };
  if (Array.isArray(value)) {
    return `[${Array.from(value, (item, index) => field(String(index), item, `${path}[${index}]`))}]`;
  }
  if (!isObject(value)) throw new TypeError(`${path}: ${kindOf(value)} is not JSON serializable`);
  const inner = (name: string) => (path ? `${path}.${name}` : name);
  const present = orderedKeys(value).filter((name) => value[name] !== undefined);
  return `{${present.map((name) => `${write(name, path)}:${field(name, value[name], inner(name))}`)}}`;
}

/** @internal Returns the name of a value's type, such as `Map`. */
export function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

/** @internal */
export function isObject(value: unknown): value is Record<string, unknown> {
  return Object.prototype.toString.call(value) === "[object Object]";
}

/** @internal Checks for a plain object. Doesn't compare prototypes, because test runners use multiple realms. */
export function isPlain(value: unknown): value is Record<string, unknown> {
  return isObject(value) && Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) === null;
}

/** Entry values that are known to be deeply frozen. */
const frozenValues = new WeakSet<object>();

/** @internal Recursively freezes plain objects and arrays. If `only` is set, other objects are just traversed. */
export function freeze<T>(value: T, only?: ReadonlySet<unknown>, seen = new Set<unknown>()): T {
  if (typeof value !== "object" || isFrozenValue(value)) return value;
  if ((Array.isArray(value) || isPlain(value)) && !seen.has(value)) {
    seen.add(value);
    if (!only || only.has(value)) Object.freeze(value);
    for (const item of Object.values(value)) freeze(item, only, seen);
  }
  return value;
}

/** @internal Records that a value is deeply frozen, so that it is never traversed or copied to freeze it again. */
export function markFrozen<T>(value: T): T {
  if (typeof value === "object" && value) frozenValues.add(value);
  return value;
}

/** @internal */
export function isFrozenValue(value: unknown): boolean {
  return frozenValues.has(value as object);
}

/** @internal Compares two JSON values. */
export function isEqual(a: any, b: any): boolean {
  if (typeof a !== "object" || typeof b !== "object" || !a || !b) return a === b;
  const names = Object.keys(a);
  const hasSameShape = Object.getPrototypeOf(a) === Object.getPrototypeOf(b) && names.length === Object.keys(b).length;
  return hasSameShape && names.every((name) => isEqual(a[name], b[name]));
}

/** @internal Returns a mutable deep copy. `finish` maps each new object or array, and `transform` each string. */
export function copy<T>(value: T, finish = (copied: object) => copied, transform = (text: string) => text): T {
  if (typeof value === "string") return transform(value) as T;
  let result: any;
  if (Array.isArray(value)) {
    result = value.map((item) => copy(item, finish, transform));
  } else if (typeof value === "object" && isPlain(value)) {
    // Assigning to a missing `__proto__` key would set the prototype.
    result = Object.hasOwn(value, "__proto__") ? { ...value } : {};
    for (const name of Object.keys(value)) result[name] = copy(value[name], finish, transform);
  } else {
    return value;
  }
  const original = originals.get(value);
  if (original) originals.set(result, original);
  return finish(result) as T;
}
