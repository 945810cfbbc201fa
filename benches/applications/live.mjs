// Prints a user's `key-0` at startup and after each change, until stdin closes. Usage: live.mjs ADDRESS NAMESPACE
import { Client, LiveConfig } from "../../src/client-node/dist/index.js";

const [address, namespace] = process.argv.slice(2);
let live;
live = await LiveConfig.start(new Client(address), namespace, {
  env: "production",
  onChange: ({ values }) => console.log(JSON.stringify((live?.valuesFor("user") ?? values)["key-0"])),
});
process.stdin.resume().on("end", () => live.close());
