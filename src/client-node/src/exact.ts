// Records what a JavaScript value can't represent: the order of integer-like keys, which objects
// always sort, and which strings stand for large numbers. The record is kept outside the value, so
// that values remain plain data for `structuredClone` and deep comparisons.

import { singleton } from "./copies.js";

interface Original {
  /** The stored key order, if it differs from JavaScript's. */
  readonly order: readonly string[] | undefined;
  /** The large numbers among the fields or items. */
  readonly numbers: ReadonlyMap<string, string>;
}

export const originals = singleton("originals", () => new WeakMap<object, Original>());

/** Returns an object's keys in stored order, followed by any keys that were added later. */
export function orderedKeys(object: object): string[] {
  const order = originals.get(object)?.order;
  if (!order) return Object.keys(object);
  return [...new Set([...order.filter((name) => Object.hasOwn(object, name)), ...Object.keys(object)])];
}

/** Returns the JSON of a field that was stored as a large number, unless the field has been modified. */
export function storedNumber(parent: object, name: string): string | undefined {
  const text = originals.get(parent)?.numbers.get(name);
  return text !== undefined && text === Object(parent)[name] ? text : undefined;
}

/** Modifies a copy of a stored object or array so that `JSON.stringify` writes its stored order and numbers. */
export function forStringify(copied: any): object {
  const original = originals.get(copied);
  if (!original) return copied;
  for (const [name, text] of original.numbers) {
    // Without `rawJSON`, which Node.js 21 added, the nearest number is the best approximation.
    if (copied[name] === text) copied[name] = Object(JSON).rawJSON?.(text) ?? Number(text);
  }
  if (!original.order) return copied;
  const ownKeys = () => [...new Set([...orderedKeys(copied), ...Reflect.ownKeys(copied)])];
  const ordered = new Proxy(copied, { ownKeys });
  if (Object.hasOwn(copied, "toJSON")) return ordered;
  // Only the serializer gets the proxy, because `structuredClone` rejects proxies.
  return Object.defineProperty(copied, "toJSON", { value: () => ordered, configurable: true, writable: true });
}
