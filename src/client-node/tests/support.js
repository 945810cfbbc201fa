// Shared test helpers.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test as plainTest } from "node:test";
import { promisify } from "node:util";
import { LIMIT_MS, ROOT } from "../../../tests/framework/node/launcher.mjs";

export { cli, freePorts, kill, LIMIT_MS, ownIp, ROOT, until } from "../../../tests/framework/node/launcher.mjs";
export const PACKAGE = "LLM_CONFIG_PACKAGE";
export const PYTHON = "LLM_CONFIG_PYTHON";
export const TOOLS = "LLM_CONFIG_NODE_TOOLS";
export const KEY = Uint8Array.from({ length: 32 }, (_, at) => at);

/** Defines a test with a timeout. `needs` lists required environment variables. `t.defer` runs cleanups in reverse. */
export function test(name, body, ...needs) {
  const missing = needs.find((variable) => !process.env[variable]);
  const skip = missing && `${missing} is not set; see .ci/node`;
  plainTest(name, { timeout: 6 * LIMIT_MS, skip }, (t) => {
    const deferred = [];
    // Run every cleanup even if one fails, so that no processes are left behind.
    t.after(() => deferred.reduceRight((before, step) => before.finally(step), Promise.resolve()));
    return body({ mock: t.mock, defer: (step) => deferred.push(step) });
  });
}

export async function reaches(live, revision) {
  if (!(await live.waitForRevision(revision, LIMIT_MS))) assert.fail(`revision ${revision}: ${live.lastError}`);
}

/** Asserts that a promise rejects with exactly this error class, and returns the error. */
export async function failure(promise, kind, pattern = /./) {
  const error = await promise.then(() => assert.fail(`expected ${kind.name}`), (thrown) => thrown);
  assert.equal(error.constructor, kind, error.stack);
  assert.match(error.message, pattern);
  return error;
}

export function tempDir(t) {
  const path = mkdtempSync(join(tmpdir(), "llm-config-node-"));
  t.defer(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

export const text = (...path) => readFileSync(join(...path), "utf8");

/** Runs a command and returns its output. Rejects if the command fails. */
export async function run(command, args, options = {}) {
  const env = { ...process.env, PYTHONPATH: join(ROOT, "src/client-python"), ...options.env };
  const done = promisify(execFile)(command, args, { timeout: 5 * LIMIT_MS, ...options, env });
  return done.catch((error) => Promise.reject(Object.assign(error, { message: error.message + error.stdout })));
}

/** Creates a project outside the repository and installs the package from `source`. */
export async function install(t, source) {
  const cwd = tempDir(t);
  writeFileSync(join(cwd, "package.json"), "{}");
  const env = { npm_config_cache: join(cwd, "cache"), npm_config_offline: "true" };
  await run("npm", ["install", "--no-audit", "--no-update-notifier", source], { cwd, env });
  return cwd;
}

/** Runs a module in a child process, with the package imported as `sdk`. */
export function script(source, ...flags) {
  const head = `import * as sdk from "${new URL("../dist/index.js", import.meta.url)}";`;
  return run(process.execPath, [...flags, "--input-type=module", "--eval", head + source]);
}

/** Returns a seeded function that picks one of its arguments at random. */
export function chooser(seed) {
  let state = seed;
  return (...choices) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return choices[Math.floor((state / 2 ** 32) * choices.length)];
  };
}

/** A typical application `parse` function. */
export function settings({ model }) {
  if (typeof model !== "string") throw new TypeError("model: must be a string");
  return { model };
}

export const rollout = (value, share = 100) => ({ value, from: 1, share });
