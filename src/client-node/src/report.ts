// Reports a live config's current revision, and any rejected revision, to the server. Reports
// bypass the normal retry loop so that their failures don't affect node selection or token state.

import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { basename } from "node:path";
import { pathOf } from "./api.js";
import { singleton } from "./copies.js";
import type { Core } from "./core.js";
import { Closed } from "./errors.js";
import type { Headers, HttpResponse } from "./http.js";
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
/** Total time allowed at shutdown if a problem has to be reported first. */
const FLUSH_TIMEOUT_MS = 2000;
/** How long the last report waits for a node if there is another node to try. */
const FLUSH_ATTEMPT_MS = 600;
/** Default report interval, used if the server doesn't specify one. */
const INTERVAL_MS = 30_000;
/** Keeps the process alive while it waits. */
const FOREGROUND = new Scope([]);

/** Sends status reports for one live config under a random client ID. */
export class Reporter {
  /** Identifies the client in its requests, so that the server can list it even if it rejects the token. */
  readonly headers: Headers;
  readonly #name: string;
  readonly #path: string;
  readonly #schedule = new Schedule();
  /** Separate from the live config's scope, because a report canceled at shutdown could arrive after deregistration. */
  #cancelRequest = new Stop();
  /** The report that is in flight. Resolves with its HTTP status, if there is a response. */
  #sending: Promise<number | undefined> | undefined;
  /** The Authorization header that was current at the last report or watch message. */
  #authorization: string | undefined;
  #node: Node;
  #acceptedBy: Node | undefined;
  #checkAt = Infinity;
  #wake = () => {};

  constructor(private readonly core: Core, private readonly view: Status<any>, name: string) {
    const fullName = name || process.env.LLM_CONFIG_CLIENT_NAME || `${scriptName()}/${hostname()}`;
    this.#name = truncate(fullName, NAME_BYTES_MAX);
    const id = randomBytes(8).toString("hex");
    this.#path = pathOf(["clients", view.namespace, id]);
    const identity = new URLSearchParams({ id, name: this.#name, namespace: view.namespace, env: view.env });
    this.headers = { "x-config-client": identity.toString() };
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

  /** Called when the watch works again after a failure. */
  recovered(): void {
    this.#schedule.recovered(now());
    this.#wake();
  }

  /** Treats a new token as a recovery, because the watch switches tokens without failing. */
  checkToken(): void {
    const authorization = this.core.bearer?.current();
    if (authorization !== this.#authorization) this.recovered();
    this.#authorization = authorization;
  }

  /** Sends reports until the scope is stopped or the process exits, then deregisters. Never rejects. */
  async run(parent: Scope): Promise<void> {
    const { drained, exiting } = singleton("processEnd", processEnd);
    const scope = parent.and(exiting);
    await this.#sendScheduled(scope.and(drained));
    if (!scope.stopped) {
      // The application's own `beforeExit` listener decides whether the process exits now.
      await this.#flush(now() + FLUSH_TIMEOUT_MS);
      await this.#sendScheduled(scope);
    }
    const deadline = now() + (this.#hasUnreportedProblem() ? FLUSH_TIMEOUT_MS : DEREGISTER_TIMEOUT_MS);
    await this.#flush(deadline);
    await this.#finish(this.#sending, deadline);
    if (this.#acceptedBy) await this.#finish(this.#send("DELETE", this.#acceptedBy), deadline);
  }

  async #sendScheduled(scope: Scope): Promise<void> {
    while (!scope.stopped) {
      const waitMs = Math.min(this.#schedule.due, this.#checkAt) - now();
      if (this.#sending) {
        // The request has its own timeout, but the scope may be stopped first.
        await scope.wait(this.#sending, TIMEOUT_MS).catch(() => {});
      } else if (waitMs > 0) {
        await scope.wait(new Promise<void>((wake) => (this.#wake = wake)), waitMs).catch(() => {});
      } else {
        this.view.checkCandidates();
        this.#checkAt = Infinity;
        if (this.#schedule.due <= now()) this.#startReport();
      }
    }
  }

  /** Delivers the problems that no node has accepted. Tries each node once, after the report that is in flight. */
  async #flush(deadline: number): Promise<void> {
    let untriedNodes = this.core.nodes.all.length;
    while (untriedNodes > 0 && now() < deadline && this.#hasUnreportedProblem()) {
      if (!this.#sending) {
        this.#startReport();
        untriedNodes--;
      }
      const attemptDeadline = untriedNodes > 0 ? Math.min(now() + FLUSH_ATTEMPT_MS, deadline) : deadline;
      const status = await this.#finish(this.#sending, attemptDeadline);
      // Every node would reject the token, which could get this IP address banned.
      if (status === 401) return;
    }
  }

  #hasUnreportedProblem(): boolean {
    this.view.checkCandidates();
    return this.#schedule.hasUnreportedProblem(this.#report());
  }

  /** Waits for the current request, and cancels it at the deadline. */
  async #finish<R>(request: Promise<R> | undefined, deadline: number): Promise<R | undefined> {
    if (request) await FOREGROUND.wait(request, deadline - now());
    this.#cancelRequest.stop(undefined);
    return request;
  }

  #report(): Report {
    const error = this.view.errors.get("link");
    // Closing the client is part of a normal shutdown.
    const link = error && !(error instanceof Closed) && { sync_error: truncate(error.message, PROBLEM_BYTES_MAX) };
    const json = JSON.stringify({ name: this.#name, sdk: `node ${version}`, ...this.view.report(), ...link });
    return JSON.parse(json, (name, value) => (name === "problem" ? truncate(value, PROBLEM_BYTES_MAX) : value));
  }

  #startReport(): void {
    this.#sending = this.#put().finally(() => (this.#sending = undefined));
  }

  async #put(): Promise<number | undefined> {
    const report = this.#report();
    this.#schedule.sending(now(), report);
    this.#authorization = this.core.bearer?.current();
    this.#node = this.core.nodes.pickForReport(this.#node, { hasFailed: false });
    const response = await this.#send("PUT", this.#node, JSON.stringify(report));
    if (response && response.status >= 200 && response.status < 300) {
      this.#acceptedBy = this.#node;
      const intervalMs: unknown = isJson(response.body) && JSON.parse(response.body)?.interval_ms;
      this.#schedule.accepted(now(), typeof intervalMs === "number" ? intervalMs : INTERVAL_MS);
    } else {
      this.#schedule.failed(now(), response?.status);
      this.#node = this.core.nodes.pickForReport(this.#node, { hasFailed: true });
    }
    return response?.status;
  }

  async #send(method: "PUT" | "DELETE", node: Node, body?: string): Promise<HttpResponse | undefined> {
    const { core, view } = this;
    // Sending a rejected token again could get this IP address banned.
    if (core.bearer?.recentRejection()) return undefined;
    // Don't keep the connection alive after deregistering, because the client may already be
    // closed.
    const extra = body ? { ...this.headers, "content-type": "application/json" } : { connection: "close" };
    const headers = core.headers(extra);
    const url = core.url(node, this.#path, { env: view.env });
    const send = { method, url, headers, body, silenceMs: TIMEOUT_MS, deadline: now() + TIMEOUT_MS };
    this.#cancelRequest = new Stop();
    return core.transport.send(send, new Scope([this.#cancelRequest]).inBackground()).catch(() => undefined);
  }
}

/** `drained` fires when the event loop first runs empty. `exiting` fires if the process is then certain to exit. */
function processEnd(): { drained: Stop; exiting: Stop } {
  const drained = new Stop();
  const exiting = new Stop();
  process.prependListener("beforeExit", () => {
    // Other listeners may keep the process running, and deregistering would make Node call them twice.
    if (process.listenerCount("beforeExit") === 1) exiting.stop(undefined);
    drained.stop(undefined);
  });
  return { drained, exiting };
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
