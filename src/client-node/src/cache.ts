// The cache file stores the last good response for a namespace, so that an application can start
// while the cluster is unreachable. The Python client uses the same format.
//
// The first line is `llm-config-cache FORMAT CIPHER SHA256`, where the hash covers the rest of the
// file (the body). The body is one line of JSON metadata followed by the response. If a key is set,
// the body is a nonce followed by the same content encrypted with AES-256-GCM.

import { createCipheriv, createDecipheriv, randomBytes, randomUUID, webcrypto } from "node:crypto";
import { open, readFile, rename, stat, unlink } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { decode, Malformed, resolved } from "./decode.js";
import { CacheError, InvalidOption, messageOf } from "./errors.js";
import { isJson, isObject, kindOf } from "./json.js";
import { Secrets } from "./secrets.js";
import { State, stateOf, textOf } from "./state.js";

const FORMAT = 1;
const MAGIC = "llm-config-cache";
const CIPHER = "aes-256-gcm";
const HEADER_BYTES_MAX = 256;
const FILE_BYTES_MAX = 256 << 20;
const KEY_BYTES = 32;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const NEWLINE = 10;
/** In a file from 0.6 with a withheld secret, the metadata's `reveal` has this instead of `true`. */
const PARTIAL = "partial";

const bytesOf = (text: string) => new TextEncoder().encode(text);
/** Hashes in the thread pool, so that a large file doesn't block the event loop. */
const hashOf = async (body: Uint8Array) => Buffer.from(await webcrypto.subtle.digest("SHA-256", body)).toString("hex");

/** Quotes a string the way Python's `json.dumps` does, escaping non-ASCII characters. */
function quoted(text: string): string {
  return JSON.stringify(text).replace(/[^ -~]/g, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Splits a buffer into its first line and the remaining bytes. */
function splitLine(bytes: Uint8Array, lineBytesMax = Infinity): [string, Uint8Array] {
  const end = bytes.indexOf(NEWLINE);
  if (end < 0 || end > lineBytesMax) throw new Malformed("invalid header");
  return [new TextDecoder().decode(bytes.subarray(0, end)), bytes.subarray(end + 1)];
}

/** The cache file for a single namespace and environment. */
export class CacheFile {
  readonly #key: Uint8Array | undefined;
  readonly #cipher: string;

  constructor(
    readonly path: string,
    private readonly identity: { namespace: string; env: string; reveal: boolean },
    key: Uint8Array | undefined,
  ) {
    if (typeof path !== "string" || !path) throw new InvalidOption("cacheFile: must be a file path");
    if (key === undefined && identity.reveal) {
      const hint = "pass a 32-byte key, or omit cacheFile or reveal";
      throw new InvalidOption(`cacheKey: required to cache revealed secrets; ${hint}`);
    }
    if (key !== undefined && (kindOf(key) !== "Uint8Array" || key.length !== KEY_BYTES)) {
      throw new InvalidOption(`cacheKey: must be ${KEY_BYTES} bytes, e.g. crypto.randomBytes(${KEY_BYTES})`);
    }
    this.#key = key && Uint8Array.from(key);
    this.#cipher = key ? CIPHER : "none";
  }

  /** Writes a resolved namespace. */
  async save(state: State, ageMs = 0): Promise<void> {
    const text = textOf(state, this.identity.namespace, this.identity.env);
    await this.write(text, state.cluster, ageMs);
  }

  /** Reads a resolved namespace. */
  load(secrets = new Secrets()): Promise<{ state: State; ageMs: number } | undefined> {
    return this.read((text, cluster) => {
      const state = stateOf({ ...decode(resolved, text), text, etag: "", cluster }, secrets);
      for (const key of state.entries.withheld.keys()) secrets.checkWithheldInCache(key);
      return state;
    });
  }

  /** Replaces the file atomically, so a crash leaves either the old or the new contents. */
  async write(text: string, cluster: string, ageMs: number): Promise<void> {
    // The Python client treats a timestamp without a fractional part as corruption.
    const savedAt = ((Date.now() - ageMs) / 1000).toFixed(3);
    let body = bytesOf(`{${this.#identityJson()}, "saved_at": ${savedAt}, "cluster": ${quoted(cluster)}}\n${text}`);
    if (this.#key) {
      const nonce = randomBytes(NONCE_BYTES);
      const cipher = createCipheriv(CIPHER, this.#key, nonce).setAAD(this.#associatedData());
      body = Buffer.concat([nonce, cipher.update(body), cipher.final(), cipher.getAuthTag()]);
    }
    const content = Buffer.concat([bytesOf(`${MAGIC} ${FORMAT} ${this.#cipher} ${await hashOf(body)}\n`), body]);
    if (content.length > FILE_BYTES_MAX) {
      throw new CacheError(`failed to write cache file ${this.path}: namespace is too large`);
    }
    await replace(this.path, content).catch((error) => {
      // Strip the random temporary file name, or each failure would be reported as a new error.
      throw new CacheError(`failed to write cache file ${this.path}: ${messageOf(error).replace(/, \w+ '.*/s, "")}`);
    });
  }

  /** Returns undefined if the file doesn't exist. Throws `CacheError` if it is unusable. */
  async read<S>(decodeState: (text: string, cluster: string) => S): Promise<{ state: S; ageMs: number } | undefined> {
    try {
      const status = await stat(this.path);
      if (!status.isFile()) throw new Malformed("not a regular file");
      if (status.size > FILE_BYTES_MAX) throw new Malformed("file is too large");
      const { text, cluster, ageMs } = await this.#decode(await readFile(this.path));
      return { state: decodeState(text, cluster), ageMs };
    } catch (error) {
      if (Object(error).code === "ENOENT") return undefined;
      if (error instanceof Malformed) throw new CacheError(`ignoring cache file ${this.path}: ${error.message}`);
      throw new CacheError(`failed to read cache file ${this.path}: ${messageOf(error)}`);
    }
  }

  async #decode(content: Uint8Array): Promise<{ text: string; cluster: string; ageMs: number }> {
    const [header, body] = splitLine(content, HEADER_BYTES_MAX);
    const [magic, format = "", cipher = "", hash, ...extra] = header.split(" ");
    if (magic !== MAGIC || hash === undefined || extra.length > 0) throw new Malformed("invalid header");
    if (format !== String(FORMAT)) {
      throw new Malformed(`unsupported format ${quoted(format.slice(0, 16))}, expected ${FORMAT}`);
    }
    if (hash !== (await hashOf(body))) throw new Malformed("file is corrupt: checksum mismatch");
    if (cipher !== this.#cipher) {
      throw new Malformed(`unexpected cipher ${quoted(cipher.slice(0, 16))}, expected "${this.#cipher}"`);
    }
    const [line, response] = splitLine(this.#key ? this.#decrypt(this.#key, body) : body);
    const metadata: unknown = isJson(line) && JSON.parse(line);
    if (!isObject(metadata) || typeof metadata.saved_at !== "number") {
      throw new Malformed("file is corrupt: missing timestamp");
    }
    if (metadata.reveal === PARTIAL) metadata.reveal = true;
    for (const [name, value] of Object.entries(this.identity)) {
      if (metadata[name] === value) continue;
      throw new Malformed(`saved for a different configuration: ${name} is ${JSON.stringify(metadata[name])}`);
    }
    const text = new TextDecoder().decode(response);
    // An older cache file has no cluster ID.
    const cluster = String(metadata.cluster ?? "");
    return { text, cluster, ageMs: Math.max(0, Date.now() - metadata.saved_at * 1000) };
  }

  #decrypt(key: Uint8Array, body: Uint8Array): Uint8Array {
    try {
      const cipher = createDecipheriv(CIPHER, key, body.subarray(0, NONCE_BYTES));
      cipher.setAAD(this.#associatedData()).setAuthTag(body.subarray(-TAG_BYTES));
      return Buffer.concat([cipher.update(body.subarray(NONCE_BYTES, -TAG_BYTES)), cipher.final()]);
    } catch {
      throw new Malformed("failed to decrypt: wrong key or namespace");
    }
  }

  #associatedData(): Uint8Array {
    return bytesOf(`["${MAGIC}", ${FORMAT}, "${this.#cipher}", {${this.#identityJson()}}]`);
  }

  /** Part of the cipher's associated data, so whitespace is significant. */
  #identityJson(): string {
    const { namespace, env, reveal } = this.identity;
    return `"namespace": ${quoted(namespace)}, "env": ${quoted(env)}, "reveal": ${JSON.stringify(reveal)}`;
  }
}

async function replace(path: string, content: Uint8Array): Promise<void> {
  const temporary = join(dirname(path), `.${basename(path)}.${process.pid}-${randomUUID().slice(0, 8)}.tmp`);
  const file = await open(temporary, "wx", 0o600);
  try {
    await file.writeFile(content).then(() => file.sync()).finally(() => file.close());
    await rename(temporary, path);
  } catch (error) {
    await unlink(temporary).catch(() => {});
    throw error;
  }
  // Best effort: some file systems don't support fsync on a directory.
  await open(dirname(path), "r").then((dir) => dir.sync().finally(() => dir.close())).catch(() => {});
}
