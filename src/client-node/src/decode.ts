// Reads the models from the text of answers, and checks their types. Members of later releases are ignored.

import { isJson, members, parts, read } from "./json.js";
import type { Json } from "./json.js";
import type * as models from "./models.js";

/** An answer that no node of this release gives. */
export class Malformed extends Error {}

/** Takes the JSON of one member, `null` if it is absent. */
export type Decoder<T> = (text: string, place: string) => T;

export function decode<T>(decoder: Decoder<T>, text: string): T {
  if (!isJson(text)) throw new Malformed("the answer is not JSON");
  return decoder(text.trim(), "answer");
}

function expect(holds: boolean, place: string, kind: string): void {
  if (!holds) throw new Malformed(`the ${place} is not ${kind}`);
}

function simple<T>(kind: string, holds: (value: unknown) => boolean): Decoder<T> {
  return (text, place) => {
    const value = JSON.parse(text);
    expect(holds(value), place, kind);
    return value;
  };
}

const string = simple<string>("a text", (value) => typeof value === "string");
const integer = simple<number>("a whole number", Number.isInteger);
const boolean = simple<boolean>("true or false", (value) => typeof value === "boolean");
const json: Decoder<Json> = read;

function oneOf<T extends string>(...words: T[]): Decoder<T> {
  return simple(words.join(" or "), (value) => words.includes(value as T));
}

const date: Decoder<Date> = (text, place) => {
  const time = new Date(string(text, place));
  expect(!Number.isNaN(time.getTime()), place, "a time");
  return time;
};

function or<T>(decoder: Decoder<T>, absent: string): Decoder<T> {
  return (text, place) => decoder(text === "null" ? absent : text, place);
}

function nullable<T>(decoder: Decoder<T>): Decoder<T | null> {
  return (text, place) => (text === "null" ? null : decoder(text, place));
}

function list<T>(item: Decoder<T>): Decoder<T[]> {
  return (text, place) => {
    expect(text.startsWith("["), place, "a list");
    return parts(text).map((one, at) => item(one, `${place}[${at}]`));
  };
}

function record<T>(item: Decoder<T>): Decoder<Record<string, T>> {
  return (text, place) => {
    expect(text.startsWith("{"), place, "an object");
    return Object.fromEntries([...members(text)].map(([name, one]) => [name, item(one, `${place}.${name}`)]));
  };
}

export function snakeCase(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

/** Each field is the member of its name in snake case, unless `names` has another. */
function shape<T>(
  fields: { [Name in keyof T]: Decoder<T[Name]> },
  names: { [Name in keyof T]?: string } = {},
): Decoder<T> {
  const all = (Object.keys(fields) as (keyof T & string)[]).map((name) => {
    return { name, member: names[name] ?? snakeCase(name) };
  });
  return (text, place) => {
    expect(text.startsWith("{"), place, "an object");
    const found = members(text);
    return Object.fromEntries(
      all.map(({ name, member }) => [name, fields[name](found.get(member) ?? "null", `${place}.${member}`)]),
    ) as T;
  };
}

const words = or(string, '""');
const flag = or(boolean, "false");
const tags = or(list(string), "[]");

export const entry = shape<models.Entry>(
  {
    namespace: string,
    key: string,
    env: string,
    value: json,
    text: (text) => text,
    version: integer,
    revision: integer,
    secret: flag,
    deleted: flag,
    createdAt: nullable(date),
    createdBy: words,
    updatedAt: nullable(date),
    updatedBy: words,
    description: words,
    tags,
    comment: words,
  },
  { text: "value" },
);

export function page<T>(item: Decoder<T>): Decoder<models.Page<T>> {
  return shape<models.Page<T>>({ items: list(item), nextCursor: nullable(string), revision: or(integer, "0") });
}

export const namespaceCount = shape<models.NamespaceCount>({ namespace: string, entries: integer });

export const resolved = shape<Omit<models.Resolved, "etag" | "text" | "cluster">>({
  namespace: string,
  environment: string,
  values: record(json),
  sources: record(string),
  versions: or(record(integer), "{}"),
  namespaces: or(record(string), "{}"),
  revision: integer,
});

export const diff = shape<models.Diff>(
  { fromEntry: entry, toEntry: entry, patch: list(record(json)) },
  { fromEntry: "from", toEntry: "to" },
);

export const txnResult = shape<models.TxnResult>({
  succeeded: boolean,
  revision: integer,
  results: list(shape<models.TxnOpResult>({ op: string, entry: nullable(entry) })),
});

export const schema = shape<models.Schema>({
  namespace: string,
  key: string,
  schema: json,
  version: or(integer, "0"),
  updatedAt: nullable(date),
  updatedBy: words,
  comment: words,
});

const operation = shape<models.ChangeOperation>({
  op: oneOf("set", "delete"),
  key: string,
  value: json,
  expectedVersion: integer,
  description: words,
  tags,
  comment: words,
});

export const change = shape<models.Change>({
  id: string,
  namespace: string,
  env: string,
  state: oneOf("waits", "done", "declined"),
  comment: string,
  proposedBy: string,
  proposedAt: date,
  operations: list(operation),
  compare: list(shape<models.ChangeCondition>({ key: string, version: integer })),
  approvals: list(shape<models.Approval>({ name: string, comment: string, time: date, lapsed: flag })),
  waitsFor: list(string),
  outdated: list(string),
  decision: nullable(string),
  revision: integer,
});

export const bookmark = shape({ revision: integer });

export const clusterView = shape({
  members: list(shape({ id: integer, http: string })),
  leaderId: nullable(integer),
  clusterId: words,
});
