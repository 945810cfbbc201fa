// Reads the client's settings from the same environment variables as the CLI.

import { InvalidOption } from "./errors.js";
import { type Options, settingsOf } from "./options.js";

const variable = (name: string) => process.env[name]?.trim() || undefined;

/** Returns the endpoints and options. Explicit options override the variables, and an empty variable is ignored. */
export function fromEnvironment(options: Options): [string, Options] {
  settingsOf(options);
  const endpoints = variable("LLM_CONFIG_ENDPOINTS");
  if (!endpoints) {
    throw new InvalidOption("endpoints: pass an address such as http://127.0.0.1:8080, or set LLM_CONFIG_ENDPOINTS");
  }
  const hasToken = options.token !== undefined || options.tokenFile !== undefined;
  return [endpoints, { ...options, ...(!hasToken && credentials()) }];
}

function credentials(): Options {
  const [token, tokenFile] = [variable("LLM_CONFIG_TOKEN"), variable("LLM_CONFIG_TOKEN_FILE")];
  if (!token || !tokenFile) return { token, tokenFile };
  throw new InvalidOption("LLM_CONFIG_TOKEN and LLM_CONFIG_TOKEN_FILE are both set; unset one of them");
}

/** Reads the TLS variables. They apply to every client, because ignoring a CA would send the token in plaintext. */
export function tlsFromEnvironment(): Options["tls"] {
  const caFile = variable("LLM_CONFIG_TLS_CA");
  const certificateFile = variable("LLM_CONFIG_TLS_CERT");
  const keyFile = variable("LLM_CONFIG_TLS_KEY");
  if (keyFile && !certificateFile) throw new InvalidOption("LLM_CONFIG_TLS_KEY requires LLM_CONFIG_TLS_CERT");
  return caFile || certificateFile ? { caFile, certificateFile, keyFile } : undefined;
}
