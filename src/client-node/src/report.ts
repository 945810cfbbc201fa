// Tells a node which revision a live configuration runs, and which one it has refused.
// Reports pass by the retries of calls: their failures must change neither the choice of nodes nor the token's state.

import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { basename } from "node:path";
import { pathOf } from "./api.js";
import type { Core } from "./core.js";
import type { Answer } from "./http.js";
import { isJson } from "./json.js";
import type { Node } from "./nodes.js";
import { Report, Schedule } from "./schedule.js";
import { now, Scope, Stop } from "./scope.js";
import { version } from "./version.js";
import type { View } from "./view.js";

const NAME_BYTES_MAX = 128;
const PROBLEM_BYTES_MAX = 256;
const TIMEOUT_MS = 2000;
/** For a report that is on its way and the goodbye together. */
const GOODBYE_TIMEOUT_MS = 1000;
/** If the answer names none. */
const INTERVAL_MS = 30_000;

/** Reports under one id. */
export class Reporter {
  readonly #name: string;
  readonly #path: string;
  readonly #schedule = new Schedule();
  readonly #stop = new Stop();
  /** Not that of the live configuration: a report that is cut off at its end could arrive after the goodbye. */
  readonly #scope = new Scope([this.#stop]).inBackground();
  #node: Node;
  #acceptedBy: Node | undefined;
  #wake = () => {};

  constructor(private readonly core: Core, private readonly view: View<any>, name: string) {
    this.#name = cut(name || process.env.LLM_CONFIG_CLIENT_NAME || `${program()}/${hostname()}`, NAME_BYTES_MAX);
    this.#path = pathOf(["clients", view.namespace, randomBytes(8).toString("hex")]);
    const given = core.nodes.all.filter((node) => !node.learned);
    this.#node = given[Math.floor(Math.random() * given.length)]!;
    view.uptake.settled = () => this.changed();
  }

  /** A state was taken or refused. */
  changed(): void {
    this.#schedule.changed(now(), this.#report());
    this.#wake();
  }

  /** A node wants to know when this revision is taken. */
  asked(revision: number): void {
    this.#schedule.asked = revision;
    this.changed();
  }

  /** Reports until the scope or the program ends, and then says goodbye. It never rejects. */
  async run(following: Scope): Promise<void> {
    const scope = following.and(programEnd());
    let sending = Promise.resolve();
    while (!scope.stopped) {
      const waitMs = this.#schedule.due - now();
      if (waitMs > 0) await scope.wait(new Promise<void>((wake) => (this.#wake = wake)), waitMs).catch(() => {});
      // The request ends by its own limit; the scope may end before.
      else await scope.wait((sending = this.#put()), 3 * TIMEOUT_MS).catch(() => {});
    }
    const goodbye = sending.then(() => this.#acceptedBy && this.#send("DELETE", this.#acceptedBy));
    await new Scope([]).wait(goodbye, GOODBYE_TIMEOUT_MS);
    this.#stop.stop(undefined);
  }

  #report(): Report & Record<string, unknown> {
    const { uptake, position, refusal } = this.view;
    return {
      name: this.#name,
      sdk: `node ${version}`,
      ...(uptake.held ?? position),
      ...(refusal && { problem: cut(refusal.problem, PROBLEM_BYTES_MAX), refused_revision: refusal.revision }),
    };
  }

  async #put(): Promise<void> {
    const report = this.#report();
    this.#schedule.sending(now(), report);
    const answer = await this.#send("PUT", this.#node, JSON.stringify(report));
    if (answer && answer.status >= 200 && answer.status < 300) {
      this.#acceptedBy = this.#node;
      const intervalMs: unknown = isJson(answer.body) && JSON.parse(answer.body)?.interval_ms;
      this.#schedule.accepted(now(), typeof intervalMs === "number" ? intervalMs : INTERVAL_MS);
      return;
    }
    this.#schedule.failed(now(), answer?.status);
    const { all } = this.core.nodes;
    this.#node = all[(all.indexOf(this.#node) + 1) % all.length]!;
  }

  async #send(method: "PUT" | "DELETE", node: Node, body?: string): Promise<Answer | undefined> {
    const { core, view } = this;
    // A token that was refused could get the address banned.
    if (core.bearer?.refusal()) return undefined;
    // The client may be closed before the goodbye, and must not be left with a connection.
    const headers = core.headers(body ? { "content-type": "application/json" } : { connection: "close" });
    const url = core.url(node, this.#path, { env: view.env });
    const send = { method, url, headers, body, silenceMs: TIMEOUT_MS, deadline: now() + TIMEOUT_MS };
    return core.transport.send(send, this.#scope).catch(() => undefined);
  }
}

let end: Stop | undefined;

/** Stops when the program has nothing left to do. */
function programEnd(): Stop {
  if (end) return end;
  // Another listener may go on with the program, and a goodbye would make Node call it twice.
  process.prependListener("beforeExit", () => process.listenerCount("beforeExit") === 1 && end?.stop(undefined));
  return (end = new Stop());
}

function program(): string {
  // Without a script, the arguments are the application's own.
  const script = process.execArgv.some((flag) => /^(-e|-p|--eval|--print)/.test(flag)) ? "" : process.argv[1];
  return basename(script || "node").replace(/\.[cm]?[jt]s$/, "");
}

function cut(text: string, bytes: number): string {
  // As a stream, it holds back half a character.
  return new TextDecoder().decode(new TextEncoder().encode(text).subarray(0, bytes), { stream: true });
}
