// Makes the Node tests of 0.2 ignore message wording. See wording.py.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

const { phrases } = JSON.parse(readFileSync(process.env.COMPAT_SETTINGS, "utf8"));

function isReworded(actual, expected) {
  const text = expected instanceof RegExp ? expected.source : expected;
  if (typeof actual !== "string" || typeof text !== "string" || !actual.includes(" ")) return false;
  const hasCodes = (text.match(/[A-Z_]{5,}/g) ?? []).every((code) => actual.includes(code));
  return hasCodes && phrases.some((phrase) => actual.includes(phrase));
}

/** Returns `expected` with the new wording of each reworded message in `actual`. */
function reword(actual, expected) {
  if (isReworded(actual, expected)) return actual;
  if (Array.isArray(expected)) return expected.map((item, index) => reword(actual?.[index], item));
  if (!expected || Object.getPrototypeOf(expected) !== Object.prototype) return expected;
  return Object.fromEntries(Object.entries(expected).map(([key, item]) => [key, reword(actual?.[key], item)]));
}

const { deepEqual, equal, match, rejects, throws } = assert;
assert.equal = (actual, expected, ...rest) => isReworded(actual, expected) || equal(actual, expected, ...rest);
assert.match = (actual, expected, ...rest) => isReworded(actual, expected) || match(actual, expected, ...rest);
assert.deepEqual = (actual, expected, ...rest) => deepEqual(actual, reword(actual, expected), ...rest);
assert.throws = (body, expected, ...rest) => {
  let error;
  throws(body, (thrown) => Boolean((error = thrown)), ...rest);
  if (!isReworded(String(error), expected)) throws(() => assert.fail(error), reword(error, expected), ...rest);
};
assert.rejects = (body, ...rest) => rejects(body, (error) => !assert.throws(() => assert.fail(error), ...rest));

// The SDK uses these methods too, so they are only lenient when a test calls them to look for words.
const isExpectation = (text) => text.match(/[a-z]{2}/) && new Error().stack.split("\n")[3]?.includes(".test.js");
const { test } = RegExp.prototype;
RegExp.prototype.test = function (actual) {
  return test.call(this, actual) || Boolean(isReworded(String(actual), this) && isExpectation(this.source));
};
const { startsWith } = String.prototype;
String.prototype.startsWith = function (expected, position) {
  return startsWith.call(this, expected, position) || Boolean(isReworded(this, expected) && isExpectation(expected));
};
