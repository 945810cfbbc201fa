// Reports a live config's current revision, and any rejected revision, to the server. Reports
// bypass the normal retry loop so that their failures don't affect node selection or token state.

import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { basename } from "node:path";
import { pathOf } from "./api.js";
import { singleton } from "./copies.js";
import type { Core } from "./core.js";
import type { HttpResponse } from "./http.js";
import { isJson } from "./json.js";
import type { Node } from "./nodes.js";
import { Report, Schedule } from "./schedule.js";
import { now, Scope, Stop } from "./scope.js";
import type { Status } from "./status.js";
import { version } from "./version.js";

const NAME_BYTES_MAX = 128;
const PROBLEM_BYTES_MAX = 256;
const TIMEOUT_MS = 2000;
/** The time from an update until its unused candidates are parsed. A burst of updates shares one check. */
const CHECK_DELAY_MS = 250;
/** Total time allowed at shutdown to finish an in-flight report and deregister. */
const DEREGISTER_TIMEOUT_MS = 1000;
/** Default report interval, used if the server doesn't specify one. */
const INTERVAL_MS = 30_000;

/** Sends status reports for one live config under a random client ID. */
export class Reporter {
  readonly #name: string;
  readonly #path: string;
  readonly #schedule = new Schedule();
  readonly #stop = new Stop();
  /** Separate from the live config's scope, because a report canceled at shutdown could arrive after deregistration. */
  readonly #scope = new Scope([this.#stop]).inBackground();
  #node: Node;
  #acceptedBy: Node | undefined;
  #checkAt = Infinity;
  #wake = () => {};

  constructor(private readonly core: Core, private readonly view: Status<any>, name: string) {
    const fullName = name || process.env.LLM_CONFIG_CLIENT_NAME || `${scriptName()}/${hostname()}`;
    this.#name = truncate(fullName, NAME_BYTES_MAX);
    this.#path = pathOf(["clients", view.namespace, randomBytes(8).toString("hex")]);
    const configured = core.nodes.all.filter((node) => !node.learned);
    this.#node = configured[Math.floor(Math.random() * configured.length)]!;
  }

  /** Called after an update is applied or rejected. */
  changed(): void {
    this.#schedule.changed(now(), this.#report());
    this.#checkAt = Math.min(this.#checkAt, now() + CHECK_DELAY_MS);
    this.#wake();
  }

  /** Called when the server requests a report for a revision. */
  requested(revision: number): void {
    this.#schedule.requestedRevision = revision;
    this.changed();
  }

  /** Sends reports until the scope is stopped or the process exits, then deregisters. Never rejects. */
  async run(parent: Scope): Promise<void> {
    const scope = parent.and(singleton("processExit", processExit));
    let sending = Promise.resolve();
    while (!scope.stopped) {
      const waitMs = Math.min(this.#schedule.due, this.#checkAt) - now();
      if (waitMs > 0) {
        await scope.wait(new Promise<void>((wake) => (this.#wake = wake)), waitMs).catch(() => {});
        continue;
      }
      this.view.checkCandidates();
      this.#checkAt = Infinity;
      // The request has its own timeout, but the scope may be stopped first.
      if (this.#schedule.due <= now()) await scope.wait((sending = this.#put()), 3 * TIMEOUT_MS).catch(() => {});
    }
    const deregistered = sending.then(() => this.#acceptedBy && this.#send("DELETE", this.#acceptedBy));
    await new Scope([]).wait(deregistered, DEREGISTER_TIMEOUT_MS);
    this.#stop.stop(undefined);
  }

  #report(): Report {
    const json = JSON.stringify({ name: this.#name, sdk: `node ${version}`, ...this.view.report() });
    return JSON.parse(json, (name, value) => (name === "problem" ? truncate(value, PROBLEM_BYTES_MAX) : value));
  }

  async #put(): Promise<void> {
    const report = this.#report();
    this.#schedule.sending(now(), report);
    this.#node = this.core.nodes.pickForReport(this.#node, { hasFailed: false });
    const response = await this.#send("PUT", this.#node, JSON.stringify(report));
    if (response && response.status >= 200 && response.status < 300) {
      this.#acceptedBy = this.#node;
      const intervalMs: unknown = isJson(response.body) && JSON.parse(response.body)?.interval_ms;
      this.#schedule.accepted(now(), typeof intervalMs === "number" ? intervalMs : INTERVAL_MS);
      return;
    }
    this.#schedule.failed(now(), response?.status);
    this.#node = this.core.nodes.pickForReport(this.#node, { hasFailed: true });
  }

  async #send(method: "PUT" | "DELETE", node: Node, body?: string): Promise<HttpResponse | undefined> {
    const { core, view } = this;
    // Sending a rejected token again could get this IP address banned.
    if (core.bearer?.recentRejection()) return undefined;
    // Don't keep the connection alive after deregistering, because the client may already be
    // closed.
    const headers = core.headers(body ? { "content-type": "application/json" } : { connection: "close" });
    const url = core.url(node, this.#path, { env: view.env });
    const send = { method, url, headers, body, silenceMs: TIMEOUT_MS, deadline: now() + TIMEOUT_MS };
    return core.transport.send(send, this.#scope).catch(() => undefined);
  }
}

/** Returns a `Stop` that fires when the event loop has drained. */
function processExit(): Stop {
  const exitStop = new Stop();
  // Do nothing if there are other listeners: they may keep the process running, and deregistering
  // would make Node call them twice.
  process.prependListener("beforeExit", () => process.listenerCount("beforeExit") === 1 && exitStop.stop(undefined));
  return exitStop;
}

function scriptName(): string {
  // With --eval or --print, argv[1] is an application argument rather than a script path.
  const script = process.execArgv.some((flag) => /^(-e|-p|--eval|--print)/.test(flag)) ? "" : process.argv[1];
  return basename(script || "node").replace(/\.[cm]?[jt]s$/, "");
}

function truncate(text: string, bytes: number): string {
  // Streaming mode drops a trailing partial character instead of emitting U+FFFD.
  return new TextDecoder().decode(new TextEncoder().encode(text).subarray(0, bytes), { stream: true });
}
