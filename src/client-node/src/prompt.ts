// Prompt templates with `{{name}}` variables and message placeholders.

import { identify } from "./copies.js";
import { MASK } from "./entries.js";
import { ParseError } from "./errors.js";
import { forStringify } from "./exact.js";
import { copy, freeze, isEqual, isFrozenValue, isObject, markFrozen, Values } from "./json.js";
import { keys } from "./parse.js";

const SPACE = String.raw`\p{White_Space}*`;
// Letters, digits, `_`, `.` and `-`. Any non-ASCII character except whitespace counts as a letter,
// so the result doesn't depend on the Unicode version.
const NAME = String.raw`(?![0-9.\-])[^\x00-,/:-@\[-^\x60\{-\x9f\p{White_Space}]+`;
// In a run of opening braces, only the last two start a tag. Groups 1 and 4 capture a backslash
// before the opening and closing braces.
const BRACES = new RegExp(String.raw`(\\?)\{\{(?!\{)(?:(${SPACE}(${NAME})${SPACE})(\\?)\}\})?`, "gu");
// The excerpt to quote in an error message.
const PIECE = /^[^\x00-\x1f\x7f-\x9f]{0,24}/u;
// Conditionals and loops from other template languages, such as Handlebars and Go templates.
const CONTROL_TAG = /^\{\{[ ~-]*(?:[#/^]|(?:if|else|range) )/;
const FRONT_MATTER = /^\ufeff?(---|\+\+\+)[ \t\r]*(?=\n).*?\n\1[ \t\r]*(?:\n|$)/s;
const GUIDE = "docs/guides/prompt-files.md";
/** @internal */
export const NOT_A_PROMPT = "a prompt must be an object with a list of messages";
const NO_PARAMS: Values = Object.freeze({});
/** Stands for any valid value of a variable or a placeholder. */
const ANY_VALUE: readonly never[] = [];

/** Repeats the application's call to `request`, `parts` or `text` on a prompt, without falling back. */
export type Render = (prompt: Prompt) => unknown;

export type PromptKind = "text" | "chat";

/** Connects a prompt to the live config that returned it. */
export interface Observer {
  /** Called with the arguments of a successful render. */
  rendered(args: ReadonlyMap<string, unknown>): void;
  /** Called when a prompt fails to render. Returns a prompt for which the same call succeeds, if there is one. */
  recover(render: Render): Prompt | undefined;
  /** Set if the prompt only stands in for another version. Returns the prompt that each render tries first. */
  readonly restart?: (() => Prompt) | undefined;
}

/** The prompts that the running `parse` function has created from entries, and their keys. */
let created: Map<Prompt, string> | undefined;

/** Chat completion parameters. The types are loose so that the object can be passed to any provider's SDK. */
export interface ChatRequest {
  /** The model name. Omitted if the prompt doesn't specify a model. */
  model: string;
  messages: any[];
  [param: string]: any;
}

/** A rendered chat prompt, for APIs that take the system prompt as a separate argument. */
export interface PromptParts {
  /** The text of the leading system and developer messages, separated by blank lines. */
  system: string;
  /** The remaining messages. */
  messages: any[];
  /** The request parameters. `model` is omitted if the prompt doesn't specify a model. */
  params: any;
}

/**
 * A prompt template, e.g. `live.prompt("prompt/greet", userId)`. Render a chat prompt with `request` or `parts`, and
 * a text prompt with `text`. Only a live config's `prompt` method returns text prompts.
 *
 * A prompt that `parse` creates from an entry's value behaves like the result of `live.prompt`.
 */
export class Prompt {
  /** The entry's key without the `prompt/` prefix. Set by a live config. */
  readonly name: string | undefined;
  /** The label of this version, such as `production@7` or `rollout@2`. Set by a live config. */
  readonly variant: string | undefined;
  /** OpenTelemetry span attributes that identify the prompt and variant. Set by a live config. */
  readonly attributes: Readonly<Record<string, string>> = {};
  readonly messages: readonly Values[];
  readonly model: string | undefined;
  readonly params: Values;
  #variables: object | undefined;
  #entry: string;
  /** Only set for a text prompt. */
  #template: string | undefined;
  #observer: Observer | undefined;
  #restart: Observer["restart"];

  /** Creates a prompt from a stored value. Throws `ParseError` if the value isn't a valid prompt. */
  constructor(value: unknown) {
    const key = keys.get(Object(value));
    this.#entry = key ? `${key}: ` : "";
    if (!isChatPrompt(value)) throw new ParseError(`${this.#entry}${NOT_A_PROMPT}`);
    const isFrozen = isFrozenValue(value);
    this.messages = (isFrozen ? value.messages : freeze(copy(value.messages))) as Values[];
    this.model = typeof value.model === "string" ? value.model : undefined;
    const params = isObject(value.params) ? (value.params as Values) : NO_PARAMS;
    this.params = isFrozen ? params : freeze(copy(params));
    this.#variables = isObject(value.variables) ? value.variables : undefined;
    if (key) created?.set(this, key);
  }

  /** @internal Runs `parse`, and also returns the prompts that it creates from entries. */
  static collect<R>(parse: () => R): [R, ReadonlyMap<Prompt, string>] {
    const outer = created;
    const prompts = (created = new Map());
    try {
      return [parse(), prompts];
    } finally {
      created = outer;
    }
  }

  /** @internal Returns the chat or text prompt of an entry. The value isn't copied. */
  static ofEntry(key: string, value: unknown): Prompt {
    if (typeof value !== "string") return new Prompt(markFrozen(value));
    const prompt = new Prompt({ messages: [] });
    [prompt.#entry, prompt.#template] = [`${key}: `, value];
    return prompt;
  }

  /** @internal Returns a render that has a valid value for each required variable that `isSupplied` accepts. */
  static dryRun(kind: PromptKind | "parts", isSupplied: (name: string, use: ArgumentUse) => boolean): Render {
    // Since `has` is false, an escaped name is never looked up.
    const args: Args = { has: () => false, get: (name, use) => (isSupplied(name, use) ? ANY_VALUE : undefined) };
    if (kind === "parts") return (prompt) => prompt.#renderParts(args);
    return (prompt) => (kind === "text" ? prompt.#renderText(args) : prompt.#render(args));
  }

  /** @internal */
  observeWith(observer: Observer): this {
    this.#observer = observer;
    this.#restart = observer.restart;
    return this;
  }

  /** @internal Returns true if this prompt is exactly the stored `value`, and no live config has connected it. */
  isUnmodified(value: unknown): boolean {
    if (!isChatPrompt(value) || this.#observer || this.name !== undefined || Object.isFrozen(this)) return false;
    const stored = new Prompt(markFrozen(value));
    const fields = ["messages", "model", "params"] as const;
    return fields.every((name) => this[name] === stored[name] || isEqual(this[name], stored[name]));
  }

  /** @internal Makes this prompt behave like `served`. If `restart` is set, each render starts with its result. */
  connect(served: Prompt, restart: Observer["restart"]): void {
    this.#become(served);
    this.#restart = restart;
  }

  #become(other: Prompt): void {
    // An application can freeze a parsed value at any time.
    if (Object.isFrozen(this)) return;
    Object.assign(this, other);
    this.#variables = other.#variables;
    this.#entry = other.#entry;
    this.#template = other.#template;
    this.#observer = other.#observer;
    this.#restart ??= other.#restart;
  }

  /**
   * Renders the prompt as chat completion parameters. Plain objects and arrays are deep-copied, so the
   * result is safe to modify. Class instances, such as a library's messages, are passed through.
   *
   * Variables (`{{name}}`) accept strings, numbers and booleans, and placeholders accept arrays of
   * messages. Substituted strings aren't expanded recursively, and unused values are ignored.
   * Throws `ParseError` if a variable is missing or has the wrong type.
   *
   * If a rollout's candidate fails to render, a live config's prompt renders the stable prompt instead. If the stable
   * prompt fails, it renders the version that a plain write has replaced. Its `variant`, `attributes` and other fields
   * then describe the version that was rendered.
   */
  request(values: object = {}): ChatRequest {
    return this.#renderOrFallBack(values, (prompt, args) => prompt.#render(args));
  }

  /**
   * Renders the prompt like `request`, and separates its system text from the rest. Throws `ParseError` if a leading
   * system or developer message contains more than text.
   */
  parts(values: object = {}): PromptParts {
    return this.#renderOrFallBack(values, (prompt, args) => prompt.#renderParts(args));
  }

  /** Renders a text prompt, which is an entry that is a string. Variables, errors and rollouts work as in `request`. */
  text(values: object = {}): string {
    return this.#renderOrFallBack(values, (prompt, args) => prompt.#renderText(args));
  }

  #renderOrFallBack<R>(values: object, render: (prompt: Prompt, args: Args) => R): R {
    const args = new Map(Object.entries(values).filter(([, value]) => value !== undefined));
    let version = this.#restart?.() ?? this;
    let result: R;
    try {
      result = render(version, args);
    } catch (error) {
      const backup = error instanceof ParseError && version.#observer?.recover((prompt) => render(prompt, args));
      if (!backup) throw error;
      version = backup;
      result = render(version, args);
    } finally {
      if (version !== this) this.#become(version);
    }
    version.#observer?.rendered(args);
    return result;
  }

  #renderText(args: Args): string {
    const [entry, template] = [this.#entry, this.#template];
    if (template === undefined) throw new ParseError(`${entry}this is a chat prompt; use \`request\` or \`parts\``);
    const problem = syntaxProblem(template);
    if (problem) throw new ParseError(entry + problem);
    return this.#fill(template, entry.replace(/: $/, ""), args);
  }

  #renderParts(args: Args): PromptParts {
    const { messages, ...params } = this.#render(args);
    let count = 0;
    while (["system", "developer"].includes(messages[count]?.role)) count++;
    const system = messages.splice(0, count).flatMap((each, at) => systemTexts(`${this.#entry}/messages/${at}`, each));
    return { system: system.join("\n\n"), messages, params };
  }

  #render(args: Args): ChatRequest {
    if (this.#template !== undefined) {
      throw new ParseError(`${this.#entry}${NOT_A_PROMPT}; use \`text\` for a text prompt`);
    }
    const messages = this.messages.flatMap((message, index): unknown[] => {
      const path = `${this.#entry}/messages/${index}`;
      if (message.type === "placeholder" && typeof message.name === "string") return list(path, message.name, args);
      const rendered: Record<string, unknown> = copy(message, forStringify);
      if (typeof message.content === "object" || typeof rendered.content === "string") {
        rendered.content = copy(message.content, forStringify, (text) => this.#fill(text, path, args));
      }
      return [rendered];
    });
    const model = this.model !== undefined && { model: this.model };
    return Object.assign(copy(this.params, forStringify), { ...model, messages }) as ChatRequest;
  }

  #fill(text: string, path: string, args: Args): string {
    return text.replace(BRACES, (_, backslash: string, inner: string, name = "", closing: string, index: number) => {
      // A backslash before a known variable is a literal backslash, as in `C:\{{dir}}`.
      const isVariable = args.has(name) && (!this.#variables || Object.hasOwn(this.#variables, name));
      if (name && !closing && (!backslash || isVariable)) return backslash + textOf(path, name, args);
      if (backslash) return name ? `{{${inner}}}` : "{{";
      const line = text.slice(0, index).split("\n").length;
      const piece = PIECE.exec(text.slice(index))?.[0] ?? "";
      const reason = CONTROL_TAG.test(piece)
        ? `unsupported tag "${piece}"; conditionals and loops are not supported`
        : `invalid placeholder "${piece}"; use {{name}} for a variable, or \\{{ for literal braces`;
      throw new ParseError(`${path}: line ${line}: ${reason}`);
    });
  }
}

identify({ Prompt });

function isChatPrompt(value: unknown): value is Record<string, unknown> {
  return isObject(value) && Array.isArray(value.messages) && value.messages.every(isObject);
}

/** @internal The placeholder of a masked secret isn't a text prompt, because it must not reach a model. */
export function isPrompt(value: unknown): boolean {
  return typeof value === "string" ? value !== MASK : isChatPrompt(value);
}

/** @internal Returns why a stored value fails to render, if it does, in a form that is safe to send to the server. */
export function renderProblem(key: string, value: unknown, render: Render, secret: boolean): string | undefined {
  if (!isPrompt(value)) return NOT_A_PROMPT;
  try {
    render(Prompt.ofEntry(key, value));
    return undefined;
  } catch (error) {
    if (!(error instanceof ParseError)) throw error;
    // Omit the quoted excerpt of an invalid template.
    return secret ? "see the application's log" : error.detail.replace(`${key}: `, "").split(' "')[0];
  }
}

/** @internal Returns the names of a stored value's variables and placeholders, or undefined if it can't render. */
export function requiredNames(value: unknown): Set<string> | undefined {
  const names = new Set<string>();
  const render = Prompt.dryRun(typeof value === "string" ? "text" : "chat", (name) => Boolean(names.add(name)));
  return renderProblem("", value, render, true) ? undefined : names;
}

/** @internal Returns true if some call renders the stored value `other`, but fails to render `value`. */
export function canFailUnlike(value: unknown, other: unknown): boolean {
  const kinds = typeof other === "string" ? (["text"] as const) : (["chat", "parts"] as const);
  return kinds.some((kind) => {
    const supplied = new Set<string>();
    const supplyAll = Prompt.dryRun(kind, (name, use) => Boolean(supplied.add(`${use} ${name}`)));
    const supplySame = Prompt.dryRun(kind, (name, use) => supplied.has(`${use} ${name}`));
    return !renderProblem("", other, supplyAll, true) && renderProblem("", value, supplySame, true) !== undefined;
  });
}

/** @internal Returns a stored prompt with its trace labels. The value isn't copied. */
export function labeledPrompt(
  value: unknown,
  namespace: string,
  key: string,
  variant: string | undefined,
  observer: Observer,
): Prompt {
  const name = key.replace(/^prompt\//, "");
  const attributes = {
    "gen_ai.prompt.name": name,
    ...(variant && { "gen_ai.prompt.version": variant }),
    "feature_flag.key": key,
    ...(variant && { "feature_flag.result.variant": variant }),
    "feature_flag.set.id": namespace,
    "feature_flag.provider.name": "llm-config",
  };
  return Object.assign(Prompt.ofEntry(key, value), { name, variant, attributes }).observeWith(observer);
}

/** Describes the first syntax in a text prompt that would reach the model unrendered. */
function syntaxProblem(text: string): string | undefined {
  if (FRONT_MATTER.test(text)) {
    return `line 1: front matter would be sent to the model; remove it, or convert the file (see ${GUIDE})`;
  }
  const braces = [...text.matchAll(BRACES)].find(([, backslash, , name, closing]) => !backslash && (!name || closing));
  const offsets = braces ? [braces.index!] : [];
  for (const mark of "%#") {
    const offset = text.indexOf(`{${mark}`);
    if (offset >= 0 && text.includes(`${mark}}`, offset + 2)) offsets.push(offset);
  }
  if (offsets.length === 0) return undefined;
  const line = text.slice(0, Math.min(...offsets)).split("\n").length;
  const hint = `use {{name}} for a variable or \\{{ for literal braces. For conditionals and loops, see ${GUIDE}`;
  return `line ${line}: unsupported template syntax; ${hint}`;
}

/** Returns a system message's strings. Other fields, such as `cache_control`, would be lost. */
function systemTexts(path: string, message: { content?: unknown }): string[] {
  const parts = Array.isArray(message.content) ? message.content : [{ type: "text", text: message.content }];
  const hasTwoFields = (object: object) => Object.keys(object).length === 2;
  const isText = (part: any) => part?.type === "text" && typeof part.text === "string" && hasTwoFields(part);
  if (hasTwoFields(message) && parts.every(isText)) return parts.map((part) => part.text);
  throw new ParseError(`${path}: a system message must contain only text`);
}

type ArgumentUse = "variable" | "placeholder";

interface Args {
  has(name: string): boolean;
  get(name: string, use: ArgumentUse): unknown;
}

/** Builds an error without the "failed to parse configuration" prefix, because the caller's arguments are at fault. */
function argumentError(path: string, name: string, args: Args, expected: string): ParseError {
  const reason = args.has(name) ? `${name} must be ${expected}` : `missing value for variable ${name}`;
  const error = new ParseError(`${path}: ${reason}`);
  error.message = error.detail;
  return error;
}

function list(path: string, name: string, args: Args): unknown[] {
  const value = args.get(name, "placeholder");
  // `isObject` would reject message classes that define `Symbol.toStringTag`.
  const isMessage = (item: unknown) => typeof item === "object" && item !== null && !Array.isArray(item);
  if (Array.isArray(value) && value.every(isMessage)) return copy(value);
  throw argumentError(path, name, args, "a list of messages");
}

function textOf(path: string, name: string, args: Args): string {
  const value = args.get(name, "variable");
  if (["string", "boolean", "bigint"].includes(typeof value) || Number.isFinite(value)) return String(value);
  if (value === ANY_VALUE) return "";
  throw argumentError(path, name, args, "a string, number or boolean");
}
