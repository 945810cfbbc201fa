// Compiles src to dist. npm runs this script before packing and when installing from a git URL.
//
// dist contains ES modules, and dist/cjs contains CommonJS for Jest and older Node versions. CommonJS
// alone would break bundles in ES module format, which can't `require` Node's built-in modules.

import { spawnSync } from "node:child_process";
import { cpSync, rmSync, writeFileSync } from "node:fs";

const cwd = new URL(".", import.meta.url);
// Start clean so that output from deleted source files isn't packed.
rmSync(new URL("dist", cwd), { recursive: true, force: true });
const tsc = (...args) => spawnSync("tsc", args, { cwd, stdio: "inherit", shell: process.platform === "win32" });
let { error, status } = tsc();
if (status === 0) ({ error, status } = tsc("--module", "commonjs", "--esModuleInterop", "--outDir", "dist/cjs"));
if (error?.code === "ENOENT") {
  console.error(
    "error: tsc not found on PATH; it is required to build llm-config-client. Install TypeScript 4.8 or newer " +
      "(apt-get install node-typescript, or npm install --global typescript), or install a release tarball.",
  );
} else if (error) {
  console.error(`error: failed to run tsc: ${error.message}`);
}
if (status === 0) writeFileSync(new URL("dist/cjs/package.json", cwd), '{ "type": "commonjs" }\n');
// Copy the license, because npm doesn't pack symlinks or files outside the package directory.
if (status === 0) cpSync(new URL("../../LICENSE", cwd), new URL("dist/LICENSE", cwd));
process.exitCode = status ?? 1;
