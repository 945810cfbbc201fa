// Installs the package outside the repository, from a tarball and from a git URL, as a user would.

import assert from "node:assert/strict";
import { cpSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../dist/index.js";
import { RealCluster } from "./real.js";
import { install, PACKAGE, ROOT, run, tempDir, test, text, TOOLS } from "./support.js";

const HERE = join(ROOT, "src/client-node");

/** The body of an application that returns "read NotFound". */
const application = (endpoints) => `async function main() {
  const client = new Client("${endpoints}", { timeoutMs: 60000 });
  await client.set("n", "prompt/p", { messages: [{ content: "{{verb}}" }] });
  const live = await LiveConfig.start(client, "n", { fallback: {} });
  const error = await client.get("n", "missing").catch((error) => error);
  await live.close();
  return live.prompt("prompt/p").request({ verb: "read" }).messages[0].content + " " + error.name;
}`;
const IMPORT = 'import { Client, LiveConfig } from "llm-config-client";';
const REQUIRE = 'const { Client, LiveConfig } = require("llm-config-client");';

async function checkRuns(cwd, ...args) {
  assert.equal((await run(process.execPath, args, { cwd })).stdout, "read NotFound\n");
}

async function checkConnects(t, home) {
  const main = application((await RealCluster.start(t)).endpoints);
  for (const [file, head] of [["app.mjs", IMPORT], ["app.cjs", REQUIRE]]) {
    writeFileSync(join(home, file), `${head}${main} main().then(console.log);`);
    await checkRuns(home, file);
  }
  if (process.features.require_module) await checkRuns(home, "--no-experimental-require-module", "app.cjs");
}

test("installs from a tarball and connects, also from minified bundles", async (t) => {
  const home = await install(t, process.env[PACKAGE]);
  assert.deepEqual(readdirSync(join(home, "node_modules")), [".package-lock.json", "llm-config-client"]);
  await checkConnects(t, home);
  for (const source of ["app.mjs", "app.cjs"]) {
    for (const [format, bundle] of [["esm", "bundle.mjs"], ["cjs", "bundle.cjs"]]) {
      const flags = ["--bundle", "--minify", "--platform=node", `--format=${format}`, `--outfile=${bundle}`];
      await run("esbuild", [source, ...flags], { cwd: home });
      await checkRuns(home, bundle);
    }
  }
}, PACKAGE);

test("works in a default Jest project", async (t) => {
  const cwd = await install(t, process.env[PACKAGE]);
  const main = application((await RealCluster.start(t)).endpoints);
  const check = 'test("reads", () => expect(main()).resolves.toBe("read NotFound"), 60000);';
  writeFileSync(join(cwd, "app.test.js"), REQUIRE + main + check);
  const jest = join(process.env[TOOLS], "jest/bin/jest.js");
  const { stderr } = await run(process.execPath, [jest, "--cacheDirectory", tempDir(t)], { cwd });
  assert.match(stderr, /Tests: +1 passed/);
}, PACKAGE, TOOLS);

/** Creates a git repository from the current sources, including uncommitted changes. */
async function repository(t) {
  const cwd = tempDir(t);
  for (const path of [".gitignore", "LICENSE", "package.json", "src/client-node"]) {
    cpSync(join(ROOT, path), join(cwd, path), { recursive: true });
  }
  // Unset GIT_* variables. Inside a git hook, they point to the main repository.
  const env = Object.fromEntries(Object.keys(process.env).filter((name) => /^GIT_/.test(name)).map((name) => [name]));
  const author = ["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"];
  for (const args of [["init"], ["add", "."], [...author, "commit", "-m", "all"]]) await run("git", args, { cwd, env });
  assert.doesNotMatch((await run("git", ["ls-files"], { cwd, env })).stdout, /dist\//);
  return cwd;
}

test("installs from a git URL and connects", async (t) => {
  await checkConnects(t, await install(t, `git+file://${await repository(t)}`));
});

test("build explains how to install a missing tsc", async (t) => {
  const cwd = await repository(t);
  const built = run(process.execPath, ["src/client-node/build.js"], { cwd, env: { PATH: cwd } });
  await assert.rejects(built, { code: 1, stderr: /^error: tsc not found on PATH.*node-typescript/ });
});

test("typings work without casts", async (t) => {
  const cwd = await install(t, process.env[PACKAGE]);
  cpSync(join(HERE, "tests/types"), cwd, { recursive: true });
  const strict = ["--noEmit", "--strict", "--exactOptionalPropertyTypes", "--module", "node16", "--target", "es2022"];
  await Promise.all([
    run("tsc", [...strict, "--lib", "es2022", "application.mts", "commonjs.cts", "doubles.mts"], { cwd }),
    run("tsc", [...strict, "--lib", "es2022,dom", "--skipLibCheck", "platform.mts"], { cwd }),
  ]);
  // Global declarations could conflict with @types/node.
  const dist = join(cwd, "node_modules/llm-config-client/dist");
  for (const file of readdirSync(dist).filter((name) => name.endsWith(".d.ts"))) {
    assert.match(text(dist, file), /^export /m, file);
    assert.doesNotMatch(text(dist, file), /declare (global|module)|<reference/, file);
  }
}, PACKAGE);

test("version is consistent across manifests", () => {
  const [top, sdk] = [ROOT, HERE].map((path) => JSON.parse(text(path, "package.json")));
  for (const field of ["name", "version", "license", "engines"]) assert.deepEqual(top[field], sdk[field]);
  assert.equal(version, sdk.version);
  assert.equal(version, /^version = "(.*)"/m.exec(text(ROOT, "Cargo.toml"))[1]);
});
