// TLS with files that may change while a client runs, as short-lived certificates do.

import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { InvalidOption, messageOf } from "./errors.js";
import { readSmall, stampOf } from "./files.js";
import { known, TLS } from "./options.js";

/** Larger than a bundle of all public authorities. */
const FILE_BYTES_MAX = 4 << 20;

/** The function that gives each new connection a context of the files as they are then. */
export function contexts(tls: TLS): () => object {
  known(tls, ["caFile", "certificateFile", "keyFile"]);
  const look = () => String(Object.values(tls).map((path) => path && stampOf(path)));
  let stamps = look();
  let newest = contextOf(tls);
  return () => {
    const present = look();
    try {
      if (present !== stamps) newest = contextOf(tls);
      stamps = present;
    } catch {
      // The files may be half replaced. The last context still serves.
    }
    return newest;
  };
}

function contextOf({ caFile, certificateFile, keyFile }: TLS): object {
  const authorities = caFile === undefined ? {} : { ca: certificates("tls.caFile", caFile) };
  if (certificateFile === undefined) {
    if (keyFile !== undefined) throw new InvalidOption("tls.keyFile: give certificateFile too");
    return createSecureContext(authorities);
  }
  const cert = certificates("tls.certificateFile", certificateFile);
  const key = keyFile === undefined ? cert : readSmall("tls.keyFile", keyFile, FILE_BYTES_MAX);
  try {
    // Node takes an empty key for none.
    return createSecureContext({ ...authorities, cert, key: key || "empty" });
  } catch (error) {
    const remedy = "give the certificate's key as unencrypted PEM";
    throw new InvalidOption(`tls.keyFile: ${keyFile ?? certificateFile}: ${messageOf(error)}; ${remedy}`);
  }
}

function certificates(option: string, path: string): string {
  const text = readSmall(option, path, FILE_BYTES_MAX);
  try {
    // Node itself takes any text for authorities, and then trusts nobody.
    new X509Certificate(text);
  } catch {
    throw new InvalidOption(`${option}: ${path}: it has no certificate; give PEM`);
  }
  return text;
}
