// Small files that may be replaced while a client runs: tokens, certificates and keys.

import { readFileSync, statSync } from "node:fs";
import { InvalidOption, messageOf } from "./errors.js";

/** A text that changes when the file is written, replaced or removed. Take it before the file is read. */
export function stampOf(path: string): string {
  try {
    const { ino, mtimeMs, size } = statSync(path);
    return `${ino} ${mtimeMs} ${size}`;
  } catch {
    return "";
  }
}

export function readSmall(option: string, path: string, bytesMax: number): string {
  // The text in place of its file must not get into a message.
  if (typeof path !== "string" || /^lcm_|^eyJ|-----BEGIN/.test(path)) {
    throw new InvalidOption(`${option}: must be the path of a file, not its content`);
  }
  try {
    const status = statSync(path);
    // A pipe would block the whole process.
    if (!status.isFile()) throw new Error("it is no regular file");
    if (status.size > bytesMax) throw new Error(`it has ${status.size} bytes, and at most ${bytesMax} are read`);
    return readFileSync(path, "utf8");
  } catch (error) {
    throw new InvalidOption(`${option}: ${path}: ${messageOf(error)}`);
  }
}
