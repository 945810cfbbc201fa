// The four ways in which an attempt fails.

import { Rejected, rejection } from "./errors.js";
import type { Answer, Headers } from "./http.js";
import { isJson, isObject } from "./json.js";

/** The longest wait that an answer can ask for; a call gives up before it anyway. */
const WAIT_MAX_SECONDS = 3600;

export type Failure =
  /** The connection could not be opened, or another server answered. */
  | { kind: "unreachable"; reason: string }
  /** The node proposed nothing, and trying again makes sense. `everywhere`: the others would say the same. */
  | { kind: "refused"; reason: string; code: string; afterMs: number; everywhere: boolean }
  /** No answer, or one that leaves it open: a write may have happened. */
  | { kind: "lost"; reason: string }
  /** Refused for good. */
  | { kind: "final"; reason: string; error: Rejected };

export function final(error: Rejected): Failure {
  return { kind: "final", reason: error.message, error };
}

/** The failure that an answer reports; undefined for a success. */
export function classify({ status, headers, body }: Answer): Failure | undefined {
  if (status >= 200 && status < 300) return undefined;
  const isProblem = headers["content-type"]?.startsWith("application/problem+json");
  return (isProblem && classifyProblem(body, retryAfter(headers))) || bare(status, headers);
}

/** The failure that a node's problem document reports. Its members decide, as its code may be new. */
export function classifyProblem(text: string, afterSeconds?: number): Failure | undefined {
  const document: unknown = isJson(text) && JSON.parse(text);
  if (!isObject(document) || typeof document.code !== "string") return undefined;
  const { code, detail, status, request_id: requestId, type, title, instance, ...extensions } = document;
  const words = typeof detail === "string" ? detail : "";
  const reason = `${code}: ${words}`;
  if (document.applied === "unknown") return { kind: "lost", reason };
  if (document.retryable === true) {
    return { kind: "refused", reason, code, afterMs: (afterSeconds ?? 0) * 1000, everywhere: status === 429 };
  }
  if (afterSeconds !== undefined) extensions.retry_after_seconds = afterSeconds;
  return final(
    rejection(code, words, {
      status: typeof status === "number" ? status : 0,
      requestId: typeof requestId === "string" ? requestId : "",
      extensions,
    }),
  );
}

/** The failure for a status without a problem document, as from a proxy or another server. */
function bare(status: number, headers: Headers): Failure {
  if (status >= 300 && status < 400) {
    // A redirect must not decide where the token is sent.
    const target = (headers.location ?? "elsewhere").slice(0, 200);
    return { kind: "unreachable", reason: `redirected to ${target}, which is not followed; is it a node?` };
  }
  if (status === 429) {
    const afterMs = (retryAfter(headers) ?? 0) * 1000;
    return { kind: "refused", reason: "HTTP 429", code: "RATE_LIMITED", afterMs, everywhere: true };
  }
  if (status < 400 || status >= 500) return { kind: "lost", reason: `HTTP ${status} without a problem document` };
  const code = { 401: "UNAUTHENTICATED", 403: "PERMISSION_DENIED", 413: "PAYLOAD_TOO_LARGE" }[status];
  const detail = "the answer is not a node's problem document; is there a proxy, or no node?";
  return final(rejection(code ?? `HTTP_${status}`, detail, { status, requestId: headers["x-request-id"] ?? "" }));
}

/** Nodes send seconds, not dates. */
function retryAfter(headers: Headers): number | undefined {
  const seconds = Number(headers["retry-after"] || NaN);
  return Number.isNaN(seconds) ? undefined : Math.min(Math.max(seconds, 0), WAIT_MAX_SECONDS);
}
