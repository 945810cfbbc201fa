// One request to one node. It uses node:http, as `fetch` takes no certificates and does not say whether it has sent.

import * as http from "node:http";
import * as https from "node:https";
import { connect } from "node:tls";
import { gunzip } from "node:zlib";
import { messageOf } from "./errors.js";
import type { TLS } from "./options.js";
import { now, Scope, TIMED_OUT } from "./scope.js";
import { contexts } from "./tls.js";

/** No answer of a node is larger. */
const ANSWER_BYTES_MAX = 256 << 20;
/** Connections are closed before a node or a balancer does so: a write on one that is closing would count as lost. */
const POOL = { keepAlive: true, timeout: 5000, maxSockets: 256, maxFreeSockets: 32 };

export type Headers = Readonly<Record<string, string | undefined>>;

export interface Send {
  readonly method: string;
  readonly url: string;
  readonly headers: Headers;
  readonly body?: string | undefined;
  /** The longest time without a byte. */
  readonly silenceMs: number;
  readonly deadline: number;
}

export interface Answer {
  readonly status: number;
  readonly headers: Headers;
  readonly body: string;
}

/** No answer. `sent` is false when the request certainly did not reach the node. */
export class Fault extends Error {
  constructor(reason: string, readonly sent: boolean) {
    super(reason);
  }
}

/** The connections of a client. Its own agents see no proxy of the environment. */
export class Transport {
  readonly #calls: http.Agent;
  /** Apart, so that many watches do not use up the connections for calls. */
  readonly #streams: http.Agent;

  constructor(readonly secure: boolean, tls: TLS, readonly connectTimeoutMs: number) {
    const { Agent } = secure ? https : http;
    this.#calls = new Agent(POOL);
    this.#streams = new Agent({});
    if (!secure) return;
    const context = contexts(tls);
    this.#calls.createConnection = this.#streams.createConnection = (options) => {
      return connect({ ...options, secureContext: context(), rejectUnauthorized: true });
    };
  }

  async send(send: Send, scope: Scope): Promise<Answer> {
    return (await new Exchange(this, this.#calls, send, scope).open()).whole();
  }

  /** Returns with the head of the answer. The caller closes it. */
  open(send: Send, scope: Scope): Promise<Exchange> {
    return new Exchange(this, this.#streams, send, scope).open();
  }

  close(): void {
    this.#calls.destroy();
    this.#streams.destroy();
  }
}

/** A request and its answer. Each step throws a `Fault` and closes it, also when the scope ends. */
export class Exchange {
  status = 0;
  headers: Headers = {};
  readonly #request: http.ClientRequest;
  readonly #release: () => void;
  #chunks!: AsyncIterator<Uint8Array>;
  #sent = false;
  #fail: (error: Error) => void = () => {};

  constructor(private transport: Transport, agent: http.Agent, private send: Send, private scope: Scope) {
    scope.check();
    const { method, url, headers } = send;
    this.#request = (transport.secure ? https : http).request(url, { method, headers, agent });
    // It stays for good: an error without a listener would end the process.
    this.#request.on("error", (error) => this.#fail(error));
    this.#release = scope.onStop(() => this.close());
  }

  async open(): Promise<this> {
    const { transport, send } = this;
    const request = this.#request;
    const failed = new Promise<never>((_, reject) => (this.#fail = reject));
    const step = <T>(begin: (done: (result: T) => void) => void, ms: number, late: string) => {
      const limit = Math.min(ms, send.deadline - now());
      return this.#wait(Promise.race([failed, new Promise<T>(begin)]), limit, `${late} within ${seconds(limit)}`);
    };
    const socket = await step<http.Socket>((done) => request.once("socket", done), Infinity, "no free connection");
    socket.unref();
    if (socket.connecting) {
      const event = transport.secure ? "secureConnect" : "connect";
      await step<void>((done) => socket.once(event, done), transport.connectTimeoutMs, "no connection");
    }
    this.#sent = true;
    request.end(send.body);
    const response = await step<http.IncomingMessage>(
      (done) => request.once("response", done),
      send.silenceMs,
      "no answer",
    );
    this.status = response.statusCode;
    this.headers = response.headers;
    this.#chunks = response[Symbol.asyncIterator]();
    return this;
  }

  /** The next bytes of the body; undefined at its end. */
  async next(ms: number, late: string): Promise<Uint8Array | undefined> {
    return (await this.#wait(this.#chunks.next(), ms, late)).value;
  }

  async whole(): Promise<Answer> {
    const { silenceMs, deadline } = this.send;
    const slow = "the answer did not arrive whole in time; raise `timeoutMs`";
    const chunks: Uint8Array[] = [];
    for (let size = 0; ; ) {
      const left = deadline - now();
      const late = left < silenceMs ? slow : `no answer within ${seconds(silenceMs)}`;
      const chunk = await this.next(Math.min(left, silenceMs), late);
      if (!chunk) break;
      chunks.push(chunk);
      size += chunk.length;
      if (size > ANSWER_BYTES_MAX) throw this.#fault(`an answer of more than ${ANSWER_BYTES_MAX} bytes`);
      if (now() > deadline + silenceMs) throw this.#fault(slow);
    }
    this.#release();
    const body = Buffer.concat(chunks);
    const isPacked = this.headers["content-encoding"] === "gzip" && body.length > 0;
    const bytes = isPacked ? await this.#wait(unpack(body), deadline - now(), slow) : body;
    return { status: this.status, headers: this.headers, body: new TextDecoder().decode(bytes) };
  }

  close(): void {
    this.#release();
    this.#request.destroy();
  }

  async #wait<T>(step: Promise<T>, ms: number, late: string): Promise<T> {
    const result = await this.scope.wait(step, ms).catch((error: unknown) => {
      const code = String(Object(error).code);
      // With TLS 1.3, a node refuses a certificate after the client has finished its handshake.
      if (/^ERR_SSL_.*ALERT_.*(CERTIFICATE|UNKNOWN_CA)/.test(code)) this.#sent = false;
      throw this.#fault(messageOf(error) + hint(code, this.transport.secure && !this.#sent));
    });
    if (result === TIMED_OUT) throw this.#fault(late);
    return result;
  }

  #fault(reason: string): Fault {
    this.close();
    return new Fault(reason, this.#sent);
  }
}

function hint(code: string, inHandshake: boolean): string {
  if (code.startsWith("HPE_")) return "; is this the HTTP address of a node, and without TLS?";
  if (/SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/.test(code)) return "; give the node's authority as tls.caFile";
  return inHandshake && /EPROTO|ECONNRESET|WRONG_VERSION/.test(code) ? "; does the node speak TLS?" : "";
}

function seconds(ms: number): string {
  return `${Number((Math.max(ms, 1) / 1000).toPrecision(2))} s`;
}

function unpack(body: Uint8Array): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    gunzip(body, { maxOutputLength: ANSWER_BYTES_MAX }, (error, bytes) => (error ? reject(error) : resolve(bytes)));
  });
}
