import { X509Certificate, createPrivateKey } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { ConnectionOptions, DetailedPeerCertificate } from "node:tls";
import { checkServerIdentity, createSecureContext } from "node:tls";

import { Revocations } from "./revocations.js";

const LINE_PREFIX = "paxos1.";

export type TlsOptions = Pick<
  ConnectionOptions,
  "secureContext" | "checkServerIdentity" | "rejectUnauthorized"
>;

interface TlsFiles {
  ca?: string[];
  cert?: string;
  key?: string;
}

/** `credential` is the line of `PAXOS_CREDENTIAL`, or a folder with the three `.pem` files. */
export function tlsOptions(credential?: string, ca?: string): TlsOptions {
  let files: TlsFiles = {};
  if (credential?.trim().startsWith(LINE_PREFIX)) files = ofLine(credential.trim());
  else if (credential !== undefined) files = ofFolder(credential);
  if (ca !== undefined) files.ca = [...(files.ca ?? []), readFileSync(ca, "utf8")];
  const revocations = new Revocations(files.ca?.join("") ?? "");
  return {
    secureContext: createSecureContext(files),
    // Programs set NODE_TLS_REJECT_UNAUTHORIZED for some other host.
    rejectUnauthorized: true,
    checkServerIdentity: (host, certificate) =>
      revocations.concern(certificate as DetailedPeerCertificate)
        ? new Error("the certificate of the node is revoked")
        : checkServerIdentity(host, certificate),
  };
}

function ofFolder(folder: string): TlsFiles {
  const read = (name: string): string => {
    try {
      return readFileSync(join(folder, name), "utf8");
    } catch {
      // The text may be a damaged credential or a secret, so the error must not quote it.
      throw new TypeError(
        `the credential is neither a line of \`certs new\`, nor a folder with a readable ${name}`,
      );
    }
  };
  return { ca: [read("ca.pem")], cert: read("cert.pem"), key: read("key.pem") };
}

function ofLine(line: string): TlsFiles {
  const parts = line.slice(LINE_PREFIX.length).split(".");
  const [cert, key, ...authorities] = parts.map((part) => Buffer.from(part, "base64url"));
  const pem = (der: Buffer): string => new X509Certificate(der).toString();
  try {
    if (!cert || !key || authorities.length === 0) throw new RangeError("too few parts");
    const privateKey = createPrivateKey({ key, format: "der", type: "pkcs8" });
    return {
      ca: authorities.map(pem),
      cert: pem(cert),
      key: privateKey.export({ format: "pem", type: "pkcs8" }).toString(),
    };
  } catch (cause) {
    throw new TypeError("the credential is incomplete: copy the whole file", { cause });
  }
}
