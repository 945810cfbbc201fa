// Writes one cache file with the Node SDK, and prints the values that the SDK served as JSON.
//
// `record_caches.py` runs this script with the SDK of a release, and passes the options as a JSON argument.

import * as sdk from "llm-config-client";

const options = JSON.parse(process.argv[2]);
const client = new sdk.Client(options.endpoint, { token: options.token });
const live = await (options.tenants.length > 0 ? sdk.LiveTenants : sdk.LiveConfig).start(client, options.namespace, {
  env: "production",
  cacheFile: options.file,
  reveal: options.reveal,
  ...(options.cache_key && { cacheKey: Buffer.from(options.cache_key) }),
  ...(options.secrets && { secrets: options.secrets }),
});

const mapped = (keys, valueOf) => Object.fromEntries(keys.map((key) => [key, valueOf(key)]));
const served = (values, ...tenant) => ({
  values,
  models: mapped(options.users, (user) => live.snapshotFor(...tenant, user).values.model),
  variants: mapped(options.users, (user) => live.snapshotFor(...tenant, user).variant("model")),
});
const servedTo = (tenant) => served(live.snapshot(tenant).values, tenant);
console.log(JSON.stringify(options.tenants.length > 0 ? mapped(options.tenants, servedTo) : served(live.values)));
await live.close();
client.close();
