// A test reporter that reports skipped tests to `.ci/stages`. A `todo` test counts too, because it can't fail.

export default async function* report(events) {
  for await (const { type, data } of events) {
    if (!["test:pass", "test:fail"].includes(type)) continue;
    const reason = data.skip || data.todo;
    if (reason) yield `skipped: ${data.name}${reason === true ? "" : `: ${reason}`}\n`;
  }
}
