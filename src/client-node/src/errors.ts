// Error classes. The class indicates whether a write was rejected, was never sent or has an unknown
// outcome. Errors never contain tokens, keys or secret values.

import { identify } from "./copies.js";

/** Base class for all errors thrown by this package. Arguments of the wrong type throw `TypeError` instead. */
export class LlmConfigError extends Error {
  constructor(message: string) {
    super(message);
    Object.defineProperty(this, "name", { value: new.target.name, writable: true, configurable: true });
  }
}

/** An option, endpoint, token or name is invalid. No request was sent. */
export class InvalidOption extends LlmConfigError {}

/** The server rejected the request. The request had no effect. */
export class Rejected extends LlmConfigError {
  /** A stable error code, such as `NOT_FOUND`. */
  readonly code: string;
  /** A human-readable description of the error, including the invalid field, if any. */
  readonly detail: string;
  /** The HTTP status code. */
  readonly status: number;
  /** The request ID. Use it to find the request in the server log and the audit log. */
  readonly requestId: string;
  /** Additional fields from the error response. The available fields depend on `code`. */
  readonly extensions: Readonly<Record<string, unknown>>;

  constructor(code: string, detail: string, more: Partial<Pick<Rejected, "status" | "requestId" | "extensions">> = {}) {
    super(`${code}: ${detail}`);
    this.code = code;
    this.detail = detail;
    this.status = more.status ?? 0;
    this.requestId = more.requestId ?? "";
    this.extensions = more.extensions ?? {};
  }
}

function numberOf(value: unknown): number | undefined {
  return typeof value === "number" ? value : undefined;
}

function stringOf(value: unknown): string | undefined {
  return typeof value === "string" ? value : undefined;
}

/** A name, value or parameter is invalid. See `detail` for more information. */
export class InvalidArgument extends Rejected {
  /** The invalid field or parameter, if reported by the server. */
  get field(): string | undefined {
    return stringOf(this.extensions.field);
  }
}

/** The token is missing, unknown, revoked or expired. */
export class Unauthenticated extends Rejected {}

/** The token doesn't have a required permission. */
export class PermissionDenied extends Rejected {
  /** The denied action, such as `write`, if reported by the server. */
  get action(): string | undefined {
    return stringOf(this.extensions.action);
  }
}

/** The server has banned the client's IP address. */
export class Banned extends Rejected {
  /** The number of seconds until the ban expires. */
  readonly retryAfterSeconds = numberOf(this.extensions.retry_after_seconds);
}

/** The entry, schema, rollout or version does not exist. */
export class NotFound extends Rejected {}

/** The current version doesn't match `expectedVersion`. */
export class VersionConflict extends Rejected {
  /** The entry's current version, or 0 if the entry doesn't exist. */
  readonly currentVersion = numberOf(this.extensions.current_version);
}

/** The idempotency key was already used for a different request in the last ten minutes. */
export class IdempotencyKeyReused extends Rejected {}

/** The rollout's state doesn't allow the call, e.g. because it is paused or a client rejects its candidate. */
export class RolloutConflict extends Rejected {}

/** The requested watch or history revision has been compacted. Reload the current state and continue from there. */
export class RevisionCompacted extends Rejected {
  /** The oldest revision that is still available. */
  readonly oldestRevision = numberOf(this.extensions.oldest_revision);
}

/** A value, request body or response exceeds the size limit. */
export class PayloadTooLarge extends Rejected {}

/** The value failed validation against the key's JSON Schema. */
export class SchemaViolation extends Rejected {
  readonly violations: readonly { path: string; message: string }[] = Array.isArray(this.extensions.violations)
    ? this.extensions.violations
    : [];
}

/** The storage quota is exceeded or a disk is full. Reads and deletes still work. */
export class StorageFull extends Rejected {}

/** The server can't write or reveal secrets because it has no master key. */
export class SecretsUnavailable extends Rejected {}

/** No node accepted the request before the timeout. If the request was a write, it had no effect. */
export class NotSent extends LlmConfigError {
  /** @param code - The last error code, such as `NO_LEADER`, or an empty string if no node responded. */
  constructor(readonly reason: string, readonly code: string = "", write: boolean = true) {
    super(`${write ? "write failed, nothing was changed" : "read failed"}: ${reason}`);
  }
}

/**
 * A write was sent but no response was received. The write may have been applied, or may still be
 * applied later.
 *
 * To find out, retry with the same `idempotencyKey` within ten minutes. The write won't be applied
 * twice.
 */
export class OutcomeUnknown extends LlmConfigError {
  constructor(readonly reason: string, readonly idempotencyKey: string) {
    super(`outcome unknown, the write may have been applied: ${reason} (idempotency key ${idempotencyKey})`);
  }
}

/** The client has been closed. */
export class Closed extends LlmConfigError {}

/** The cache file couldn't be read or written, is corrupt, or has a different format or configuration. */
export class CacheError extends LlmConfigError {}

/** The configuration values failed to parse. `detail` identifies the invalid field. */
export class ParseError extends LlmConfigError {
  constructor(readonly detail: string, readonly revision: number = 0) {
    super(`failed to parse configuration: ${detail}${revision ? ` (revision ${revision})` : ""}`);
  }
}

identify({
  Banned,
  CacheError,
  Closed,
  IdempotencyKeyReused,
  InvalidArgument,
  InvalidOption,
  LlmConfigError,
  NotFound,
  NotSent,
  OutcomeUnknown,
  ParseError,
  PayloadTooLarge,
  PermissionDenied,
  Rejected,
  RevisionCompacted,
  RolloutConflict,
  SchemaViolation,
  SecretsUnavailable,
  StorageFull,
  Unauthenticated,
  VersionConflict,
});

const KINDS = new Map<string, typeof Rejected>([
  ["BANNED", Banned],
  ["IDEMPOTENCY_KEY_REUSED", IdempotencyKeyReused],
  ["INVALID_ARGUMENT", InvalidArgument],
  ["NOT_FOUND", NotFound],
  ["PAYLOAD_TOO_LARGE", PayloadTooLarge],
  ["PERMISSION_DENIED", PermissionDenied],
  ["REVISION_COMPACTED", RevisionCompacted],
  ["ROLLOUT_CONFLICT", RolloutConflict],
  ["SCHEMA_VIOLATION", SchemaViolation],
  ["SECRETS_UNAVAILABLE", SecretsUnavailable],
  ["STORAGE_FULL", StorageFull],
  ["UNAUTHENTICATED", Unauthenticated],
  ["VERSION_CONFLICT", VersionConflict],
]);

/** @internal Creates the error subclass for a code, falling back to `Rejected` for unknown codes. */
export function rejection(...args: ConstructorParameters<typeof Rejected>): Rejected {
  return new (KINDS.get(args[0]) ?? Rejected)(...args);
}

/** @internal */
export function messageOf(error: unknown): string {
  const { message, code } = Object(error);
  // When a host resolves to several addresses, the connection error has a code but no message.
  return String(message || code || error).trim();
}
