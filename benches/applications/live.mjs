// Prints `key-0` at startup and after each change, until stdin closes. Usage: live.mjs ADDRESS NAMESPACE
import { Client, LiveConfig } from "../../src/client-node/dist/index.js";

const [address, namespace] = process.argv.slice(2);
const live = await LiveConfig.start(new Client(address), namespace, {
  onChange: ({ values }) => console.log(JSON.stringify(values["key-0"])),
});
process.stdin.resume().on("end", () => live.close());
