// Compiles src to dist. npm runs it before it packs, and when it installs from a git URL.

import { spawnSync } from "node:child_process";
import { cpSync, rmSync } from "node:fs";

const cwd = new URL(".", import.meta.url);
// The output of a deleted source must not be packed.
rmSync(new URL("dist", cwd), { recursive: true, force: true });
const { error, status } = spawnSync("tsc", { cwd, stdio: "inherit", shell: process.platform === "win32" });
if (error?.code === "ENOENT") {
  console.error(
    "error: tsc is not on the PATH, and llm-config-client is compiled with it. Install TypeScript 4.8 or newer " +
      "(apt-get install node-typescript, or npm install --global typescript), or install the .tgz of a release.",
  );
} else if (error) {
  console.error(`error: tsc cannot be started: ${error.message}`);
}
// npm packs no link, and nothing from above the package.
if (status === 0) cpSync(new URL("../../LICENSE", cwd), new URL("dist/LICENSE", cwd));
process.exitCode = status ?? 1;
