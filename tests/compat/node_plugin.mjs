// Runs inside a release's Node tests, and skips the tests that aren't selected. Its default export is a test reporter
// that prints each result as a JSON line.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { inspect } from "node:util";

const { skipped } = JSON.parse(readFileSync(process.env.COMPAT_SETTINGS, "utf8"));

// A test in a loop is listed by its template, in which `${...}` stands for any text.
const escape = (text) => text.replace(/[^\w ]/g, "\\$&");
const patterns = skipped.map((name) => new RegExp(`^${name.split(/\$\{.*?\}/).map(escape).join(".*")}$`));

// Node 18 and 20 have no option to skip tests by name.
const runner = createRequire(import.meta.url)("node:test");
runner.test = (name, ...rest) => !patterns.some((pattern) => pattern.test(name)) && runner(name, ...rest);

export default async function* report(events) {
  for await (const { type, data } of events) {
    if (!["test:pass", "test:fail"].includes(type)) continue;
    const { error } = data.details;
    if (data.details.type === "suite") continue;
    const result = error ? inspect(error.cause ?? error) : "";
    yield `${JSON.stringify([data.name, data.skip || data.todo ? null : result])}\n`;
  }
}
