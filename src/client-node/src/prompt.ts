// Prompts: messages with `{{names}}`, and placeholders for further messages.

import { ParseError } from "./errors.js";
import { copy, freeze, isObject, Json, Values } from "./json.js";
import { keys } from "./parse.js";

const SPACE = String.raw`\p{White_Space}*`;
// Letters, digits, `_`, `.` and `-`. All beyond ASCII but white space is a letter, so that no two tables differ.
const NAME = String.raw`(?![0-9.\-])[^\x00-,/:-@\[-^\x60\{-\x9f\p{White_Space}]+`;
// Of several opening braces the last two count. Group 1 is a backslash before them, 4 one before the closing ones.
const BRACES = new RegExp(String.raw`(\\?)\{\{(?!\{)(?:(${SPACE}(${NAME})${SPACE})(\\?)\}\})?`, "gu");
// The part of a text that an error quotes.
const PIECE = /^[^\x00-\x1f\x7f-\x9f]{0,24}/u;

/** The arguments of a chat completion. The stored prompt decides on them, so their types fit any provider's SDK. */
export interface ChatRequest {
  /** Absent if the prompt names none. */
  model: string;
  messages: any[];
  [param: string]: any;
}

/** A stored prompt: `new Prompt(live.values["prompt/greet"])`. */
export class Prompt {
  readonly messages: readonly Values[];
  readonly model: string | undefined;
  readonly params: Values;
  readonly #variables: object | undefined;
  readonly #entry: string;

  /** `ParseError` if the value is no prompt. */
  constructor(value: unknown) {
    const key = keys.get(Object(value));
    this.#entry = key ? `${key}: ` : "";
    if (!isObject(value) || !Array.isArray(value.messages) || !value.messages.every(isObject)) {
      throw new ParseError(`${this.#entry}a prompt must be an object with a list of messages`);
    }
    this.messages = freeze(copy(value.messages as Values[]));
    this.model = typeof value.model === "string" ? value.model : undefined;
    this.params = freeze(isObject(value.params) ? copy(value.params as Values) : {});
    this.#variables = isObject(value.variables) ? value.variables : undefined;
  }

  /**
   * The arguments of a chat completion, which the caller may change.
   *
   * Strings, numbers and booleans replace `{{names}}`, and lists of messages replace placeholders. Inserted strings are
   * not expanded again. Values that the prompt does not use are ignored. `ParseError` names a variable without a value,
   * or with one of a wrong type.
   */
  request(values: object = {}): ChatRequest {
    const given = new Map<string, unknown>(Object.entries(values).filter(([, value]) => value !== undefined));
    const messages = this.messages.flatMap((message, at): unknown[] => {
      const place = `${this.#entry}/messages/${at}`;
      if (message.type === "placeholder" && typeof message.name === "string") return list(place, message.name, given);
      const fill = (part: Json) => copy(part, (text) => this.#fill(text, place, given));
      const parts = Object.entries(message).map(([name, part]) => [name, name === "content" ? fill(part) : copy(part)]);
      return [Object.fromEntries(parts)];
    });
    return { ...copy(this.params), ...(this.model !== undefined && { model: this.model }), messages } as ChatRequest;
  }

  #fill(text: string, place: string, given: Given): string {
    return text.replace(BRACES, (_, backslash: string, inner: string, name = "", closing: string, at: number) => {
      // A backslash before a variable is one, as in `C:\{{folder}}`.
      const isVariable = given.has(name) && (!this.#variables || Object.hasOwn(this.#variables, name));
      if (name && !closing && (!backslash || isVariable)) return backslash + textOf(place, name, given);
      if (backslash) return name ? `{{${inner}}}` : "{{";
      const line = text.slice(0, at).split("\n").length;
      const wrong = `"${PIECE.exec(text.slice(at))?.[0]}" does not begin with {{name}}`;
      throw new ParseError(`${place}: line ${line}: ${wrong}; \\{{ stands for the braces themselves`);
    });
  }
}

type Given = ReadonlyMap<string, unknown>;

/** The caller is at fault, so the message does not speak of the configuration. */
function wrongValue(place: string, name: string, given: Given, expected: string): ParseError {
  const error = new ParseError(`${place}: ${name} ${given.has(name) ? `must be ${expected}` : "has no value"}`);
  error.message = error.detail;
  return error;
}

function list(place: string, name: string, given: Given): unknown[] {
  const value = given.get(name);
  if (Array.isArray(value) && value.every(isObject)) return copy(value);
  throw wrongValue(place, name, given, "a list of messages");
}

function textOf(place: string, name: string, given: Given): string {
  const value = given.get(name);
  if (["string", "boolean", "bigint"].includes(typeof value) || Number.isFinite(value)) return String(value);
  throw wrongValue(place, name, given, "a text, a number, true or false");
}
