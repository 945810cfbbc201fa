// Validates the arguments of single-namespace and multi-tenant live configs.

import { CacheFile } from "./cache.js";
import { InvalidOption } from "./errors.js";
import { isPlain, write } from "./json.js";
import type { LiveOptions, RefreshOptions } from "./live.js";
import { checkOptions, milliseconds } from "./options.js";

const CALLBACKS = ["parse", "onChange", "onError"] as const;
const STARTUP = ["cacheFile", "cacheKey", "fallback", "startTimeoutMs"];
const OPTIONS = ["env", "reveal", "secrets", ...STARTUP, "logger", "report", "name", ...CALLBACKS];
const ALIASES = new Map([["dev", "development"], ["stage", "staging"], ["prod", "production"]]);
const BUILT_IN = ["base", "edge", ...ALIASES.keys(), ...ALIASES.values()];

/** Rejects a misspelled built-in name. Any other name could be a custom environment. */
function checkEnvironment(env: unknown): void {
  if (typeof env !== "string" || !env) throw new InvalidOption(`env: unknown environment "${env}"`);
  // Swapping the last letter leaves the name as it is, which catches a difference in case.
  const variants = (name: string) => [...name].flatMap((letter, at) => [
    name.slice(0, at) + name.slice(at + 1),
    name.slice(0, at) + name.charAt(at + 1) + letter + name.slice(at + 2),
  ]);
  const intended = BUILT_IN.find((name) => name !== env && variants(name).includes(env.toLowerCase()));
  if (intended) throw new InvalidOption(`env: unknown environment "${env}"; did you mean "${intended}"?`);
}

export function revealsSecrets({ reveal, secrets }: Pick<LiveOptions, "reveal" | "secrets">): boolean {
  return reveal === true || secrets !== undefined;
}

/** Validates the options and applies their defaults. `unsupported` is the name of an option to reject. */
export function liveSettings<T>(namespace: string, options: LiveOptions<T>, unsupported?: string) {
  checkOptions(options, OPTIONS.filter((option) => option !== unsupported));
  const { env: envName = "base", reveal = false, cacheFile, cacheKey, startTimeoutMs } = options;
  const { report = true, name = "", fallback } = options;
  const env = ALIASES.get(envName) ?? envName;
  checkEnvironment(env);
  const invalid = CALLBACKS.find((option) => options[option] !== undefined && typeof options[option] !== "function");
  if (invalid) throw new TypeError(`${invalid}: must be a function`);
  if (typeof reveal !== "boolean") throw new TypeError("reveal: must be true or false");
  if (typeof report !== "boolean") throw new TypeError("report: must be true or false");
  if (typeof name !== "string") throw new TypeError("name: must be a string");
  if (cacheKey !== undefined && cacheFile === undefined) throw new InvalidOption("cacheKey: requires cacheFile");
  if (startTimeoutMs !== undefined) milliseconds("startTimeoutMs", startTimeoutMs);
  if (fallback !== undefined && !isPlain(fallback)) throw new TypeError("fallback: must be a plain object");
  const identity = { namespace, env, reveal: revealsSecrets(options) };
  const cache = cacheFile === undefined ? undefined : new CacheFile(cacheFile, identity, cacheKey);
  return { env, cache, report, name, startTimeoutMs, fallbackJson: fallback && write(fallback, "fallback") };
}

/** Validates the options of `refresh` and applies their defaults. */
export function refreshSettings(options: RefreshOptions) {
  const { maxAgeMs = 10_000, timeoutMs = 5000 } = checkOptions(options, ["maxAgeMs", "timeoutMs"]);
  if (maxAgeMs !== 0) milliseconds("maxAgeMs", maxAgeMs);
  return { maxAgeMs, timeoutMs: milliseconds("timeoutMs", timeoutMs) };
}

/** Validates and serializes the argument of `replaceValues`. */
export function fixedValuesJson(values: object, hasClient: boolean): string {
  if (hasClient) throw new TypeError("replaceValues: only available with fixed values; write to the cluster instead");
  if (typeof Object(values).watch === "function") {
    throw new TypeError("client: created by a different version of llm-config-client; install only one version");
  }
  if (!isPlain(values)) throw new TypeError("values: must be a plain object; pass a Client to read from a cluster");
  return write(values, "values");
}
