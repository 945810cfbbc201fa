// Tests for prompt rendering.

import assert from "node:assert/strict";
import { JsonText, LiveConfig, LiveTenants, Prompt } from "../dist/index.js";
import { rollout, ROOT, script, settings, test, text } from "./support.js";

const fromValues = (values) => LiveConfig.start(values, "n", { logger: { warn() {}, info() {} } });
const promptOf = (content) => ({ messages: [{ content }] });

test("matches the shared prompt test vectors", () => {
  for (const { prompt, values, request, error } of JSON.parse(text(ROOT, "src/values/prompts.json"))) {
    if (error) assert.throws(() => new Prompt(prompt).request(values), { name: "ParseError", detail: error });
    else assert.deepEqual(new Prompt(prompt).request(values), request);
  }
});

for (const [method, cases] of Object.entries(JSON.parse(text(ROOT, "src/values/prompt-forms.json")))) {
  test(`matches the shared test vectors for ${method}`, async () => {
    for (const { prompt, values, error, [method]: expected } of cases) {
      const live = await fromValues({ "prompt/p": prompt });
      const render = () => live.prompt("prompt/p")[method](values);
      if (error) assert.throws(render, { name: "ParseError", detail: `prompt/p: ${error}` });
      else assert.deepEqual(render(), expected);
    }
  });
}

test("parts takes system messages from a placeholder, and the constructor rejects strings", () => {
  const history = [{ role: "system", content: "{{q}}" }, new (class HumanMessage {})()];
  const { system, messages } = new Prompt({ messages: [{ type: "placeholder", name: "history" }] }).parts({ history });
  assert.ok(system === "{{q}}" && messages.length === 1 && messages[0] === history[1]);
  assert.throws(() => new Prompt("Hi"), { detail: "a prompt must be an object with a list of messages" });
});

test("renders the same request JSON as the other SDKs", async () => {
  const cases = JSON.parse(text(ROOT, "tests/sdk-cases/prompt-requests.json"));
  const source = `for (const { prompt, variables } of ${JSON.stringify(cases)}) {
    const parse = (values) => new sdk.Prompt(values.p);
    const live = await sdk.LiveConfig.start({ p: new sdk.JsonText(prompt) }, "n", { parse });
    for (const each of [live.value, live.prompt("p")]) {
      console.log(JSON.stringify({ ...each.request(JSON.parse(variables)) }));
    }
  }`;
  const expected = cases.map(({ request }) => `${request}\n`.repeat(2)).join("");
  assert.equal((await script(`delete JSON.rawJSON; ${source}`)).stdout, expected.replace(/\d{19,}/g, Number));
  // Node 20 has `JSON.rawJSON` behind a flag, and Node 18 doesn't have it.
  if (parseInt(process.versions.node) < 20) return;
  const flags = JSON.rawJSON ? [] : ["--harmony-json-parse-with-source"];
  assert.equal((await script(source, ...flags)).stdout, expected);
});

test("a request with integer-like keys can be cloned and modified", async () => {
  const params = new JsonText('{"a":{"2":0,"1":0},"b":{"toJSON":0,"1":0}}');
  const { a, b } = (await fromValues({ p: { messages: [], params } })).prompt("p").request();
  assert.deepEqual(structuredClone(a), a);
  a[0] = 0;
  assert.equal(JSON.stringify([a, b]), '[{"2":0,"1":0,"0":0},{"toJSON":0,"1":0}]');
});

test("copies the plain objects and arrays in a placeholder", () => {
  const image = new Uint8Array(1);
  const history = [{ role: "user", content: [{ text: "{{q}}" }, { image }] }];
  const prompt = new Prompt({ messages: [{ type: "placeholder", name: "history" }] });
  for (const account of ["a", "b"]) {
    const [{ content }] = prompt.request({ history }).messages;
    content[0].text += account;
    assert.equal(content[0].text, `{{q}}${account}`);
    assert.equal(content[1].image, image);
  }
});

test("passes placeholder items through untouched", () => {
  const history = [new (class HumanMessage {})(), new (class { [Symbol.toStringTag] = "AIMessage"; })()];
  const { messages } = new Prompt({ messages: [{ type: "placeholder", name: "history" }] }).request({ history });
  assert.ok(messages !== history && history.every((message, index) => message === messages[index]));
});

test("a live config returns a user's prompt with its trace attributes", async () => {
  const values = { k: 1, "prompt/greet": promptOf("old"), "rollout/prompt/greet": rollout(promptOf("new")) };
  const live = await fromValues(values);
  const [stable, candidate] = [live.prompt("prompt/greet"), live.prompt("prompt/greet", "u")];
  assert.deepEqual([stable.name, stable.variant, candidate.request()], ["greet", "base@1", promptOf("new")]);
  assert.deepEqual(candidate.attributes, {
    "gen_ai.prompt.name": "greet",
    "gen_ai.prompt.version": "rollout@1",
    "feature_flag.key": "prompt/greet",
    "feature_flag.result.variant": "rollout@1",
    "feature_flag.set.id": "n",
    "feature_flag.provider.name": "llm-config",
  });
  assert.throws(() => live.prompt("greet"), /^ParseError: .*greet: entry not found in n; did you mean prompt.greet/);
  assert.throws(() => live.prompt("k"), /^ParseError: .*k: a prompt must be an object/);
  const tenants = await LiveTenants.start({ n: values, "t/x": { "prompt/greet": promptOf("own") } }, "t/*,n");
  const variants = ["x", "y"].map((tenant) => tenants.prompt(tenant, "prompt/greet", "u").variant);
  assert.deepEqual(variants, ["t/x:base@1", "n:rollout@1"]);
});

test("mutating a request does not affect later requests", () => {
  const toolCall = { role: "assistant", tool_calls: [{ id: "1", function: { name: "f" } }] };
  const userMessage = (question) => ({ role: "user", content: [{ type: "text", text: question }] });
  const params = { tools: [{ type: "function" }], metadata: { app: "shop" } };
  const messages = [userMessage("{{q}}"), toolCall];
  const prompt = new Prompt({ messages, params });
  const expected = structuredClone({ ...params, messages: [userMessage("a"), toolCall] });
  const mutate = (value) => typeof value === "object" && (Object.values(value).forEach(mutate), (value.added = 1));
  for (let round = 0; round < 2; round++) {
    const request = prompt.request({ q: "a" });
    assert.deepEqual(request, expected);
    mutate(request);
  }
});

test("does not treat JavaScript built-in names or replacement patterns specially", () => {
  assert.throws(() => new Prompt(promptOf("{{constructor}}")).request({}), /missing value for variable constructor/);
  assert.throws(() => new Prompt(promptOf("{{q}}")).request({ q: undefined }), /missing value for variable q/);
  assert.throws(() => new Prompt(promptOf("{{q}}")).request({ q: NaN }), /q must be a string/);
  assert.deepEqual(new Prompt(promptOf("{{__proto__}}")).request({ ["__proto__"]: "$& $1" }), promptOf("$& $1"));
});

test("errors include the entry key even without a parse function", async () => {
  const values = { "prompt/greet": promptOf("{{old}}"), "rollout/prompt/greet": rollout(promptOf("{{new}}")) };
  const live = await fromValues(values);
  for (const [target, name] of [[null, "old"], ["u", "new"]]) {
    const prompt = new Prompt(live.valuesFor(target)["prompt/greet"]);
    assert.throws(() => prompt.request(), { message: `prompt/greet: /messages/0: missing value for variable ${name}` });
  }
});

test("predicts render failures for at most 4,096 prompts", async () => {
  const values = Object.fromEntries(Array.from({ length: 4097 }, (_, index) => [`p${index}`, "old"]));
  const live = await LiveConfig.start(values, "n", { logger: { warn() {}, info() {} } });
  for (const key of Object.keys(values)) live.prompt(key).text();
  live.replaceValues({ ...values, "rollout/p4096": rollout("{{z}}") });
  assert.equal(live.lastError, undefined);
  live.replaceValues({ ...values, "rollout/p4095": rollout("{{z}}") });
  assert.match(live.lastError.message, /rollout\/p4095: missing value for variable z/);
});

test("predicts a render failure if the shared layers only parse with a tenant's values", async () => {
  const values = { n: { p: "old" }, "t/x": { model: "a" } };
  const live = await LiveTenants.start(values, "t/*,n", { parse: settings, logger: { warn() {}, info() {} } });
  live.prompt("x", "p").text();
  live.replaceValues({ ...values, n: { p: "old", "rollout/p": rollout("{{z}}") } });
  assert.match(live.errors().get("x").message, /missing value for variable z/);
});
