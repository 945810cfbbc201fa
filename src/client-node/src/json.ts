// JSON that loses no digit: whole numbers beyond 2^53 are read as strings, and documents can be taken apart as text.

/** A stored value. A number that JavaScript cannot hold, such as a whole one beyond 2^53, is a string of its digits. */
export type Json = null | boolean | number | string | readonly Json[] | { readonly [name: string]: Json };

/** The values of a namespace by key. */
export type Values = { readonly [key: string]: Json };

/** JSON that is written as it stands: `new JsonText("1.0")`, `new JsonText(entry.text)`. */
export class JsonText {
  constructor(readonly text: string) {
    if (typeof text !== "string" || !isJson(text)) throw new TypeError("JsonText: the text is not JSON");
  }
}

const STRING = String.raw`"[^"\\]*(?:\\.[^"\\]*)*"`;
const STRING_OR_NUMBER = new RegExp(String.raw`${STRING}|-?\d[\d.eE+-]*`, "g");
const STRING_OR_MARK = new RegExp(String.raw`${STRING}|[[\]{},:]`, "g");
/** Deeper than any value that a node takes. */
const DEPTH_MAX = 512;

/** @internal */
export function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    // Its message would quote the text.
    return false;
  }
}

/** @internal The value of a text that is JSON. */
export function read(text: string): Json {
  if (!/\d{16}|\d[eE]\+?\d{3}/.test(text)) return JSON.parse(text);
  const whole = /^-?\d+$/;
  return JSON.parse(
    text.replace(STRING_OR_NUMBER, (token) => {
      const holds = whole.test(token) ? Number.isSafeInteger : Number.isFinite;
      return token.startsWith('"') || holds(Number(token)) ? token : `"${token}"`;
    }),
  );
}

/** @internal The texts of a list's items, or of an object's names and values in turn. The text must be JSON. */
export function parts(text: string): string[] {
  const found: string[] = [];
  let depth = 0;
  let start = 0;
  for (const { 0: token = "", index = 0 } of text.matchAll(STRING_OR_MARK)) {
    if (token === "{" || token === "[") {
      if (depth++ === 0) start = index + 1;
    } else if (token === "}" || token === "]" ? --depth === 0 : depth === 1 && !token.startsWith('"')) {
      const part = text.slice(start, index).trim();
      if (part) found.push(part);
      start = index + 1;
    }
  }
  return found;
}

/** @internal The texts of an object's values by name. */
export function members(text: string): Map<string, string> {
  const all = parts(text);
  return new Map(all.flatMap((part, at) => (at % 2 ? [] : [[JSON.parse(part), all[at + 1]!]])));
}

/** @internal As `JSON.stringify`, but a `TypeError` names the place of what that would lose or turn into null. */
export function write(given: unknown, place = "value", depth = 0): string {
  if (given instanceof JsonText) return given.text;
  if (depth > DEPTH_MAX) throw new TypeError("value: it is nested too deeply, or contains itself");
  const value: unknown = typeof Object(given).toJSON === "function" ? Object(given).toJSON() : given;
  if (value === null || typeof value === "boolean" || typeof value === "bigint") return String(value);
  if (typeof value === "string") {
    if (/\p{Surrogate}/u.test(value)) throw new TypeError(`${place}: a text contains half of a surrogate pair`);
    return JSON.stringify(value);
  }
  if (typeof value === "number") {
    if (!Number.isFinite(value)) throw new TypeError(`${place}: ${value} has no JSON form`);
    // As digits it would claim to be exact, and come back as a string.
    return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
  }
  if (Array.isArray(value)) return `[${Array.from(value, (item, at) => write(item, `${place}[${at}]`, depth + 1))}]`;
  if (!isObject(value)) throw new TypeError(`${place}: ${kindOf(value)} has no JSON form`);
  const inner = (name: string) => (place ? `${place}.${name}` : name);
  const present = Object.entries(value).filter(([, item]) => item !== undefined);
  return `{${present.map(([name, item]) => `${write(name, place)}:${write(item, inner(name), depth + 1)}`)}}`;
}

/** @internal The name of a value's type, like `Map`. */
export function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

/** @internal */
export function isObject(value: unknown): value is Record<string, unknown> {
  return kindOf(value) === "Object";
}

/** @internal Whether it is of no class. Test runners have several `Object.prototype`, so that is not compared. */
export function isPlain(value: unknown): value is Record<string, unknown> {
  return isObject(value) && Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) === null;
}

/** @internal Makes plain objects and lists read-only at every depth. */
export function freeze<T>(value: T, seen = new Set<unknown>()): T {
  if ((Array.isArray(value) || isPlain(value)) && !seen.has(value)) {
    seen.add(value);
    for (const item of Object.values(Object.freeze(value))) freeze(item, seen);
  }
  return value;
}

/** @internal A copy that may be changed, with `change` applied to each string. */
export function copy<T>(value: T, change = (text: string) => text): T {
  if (typeof value === "string") return change(value) as T;
  if (Array.isArray(value)) return value.map((item) => copy(item, change)) as T;
  if (!isPlain(value)) return value;
  // An assignment would take the name `__proto__` for the prototype.
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, copy(item, change)])) as T;
}
