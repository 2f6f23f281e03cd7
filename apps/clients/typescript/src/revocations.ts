/**
 * Checks the certificates of a node against revocation lists, by the rules of the nodes. OpenSSL
 * would demand a current list from each authority, also from one that has revoked nothing.
 */

import type { DetailedPeerCertificate } from "node:tls";

/** The list of such an authority also applies to all other authorities. */
const SECRET_AUTHORITY = "paxos secret authority";

const SEQUENCE = 0x30;
const VERSION = 0xa0;

/** An element of DER. */
interface Element {
  tag: number;
  content: Buffer;
}

export class Revocations {
  readonly #revoked = new Set<string>();

  /** `trusted` is the text of the files with the authorities. */
  constructor(trusted: string) {
    for (const [, text = ""] of trusted.matchAll(/-----BEGIN X509 CRL-----([^-]*)/g)) {
      try {
        this.#add(Buffer.from(text, "base64"));
      } catch (cause) {
        throw new TypeError("a revocation list among the authorities is damaged", { cause });
      }
    }
  }

  /** Whether a list names this certificate, or one above it (RFC 5280, section 4.1). */
  concern(certificate: DetailedPeerCertificate): boolean {
    if (this.#revoked.size === 0) return false;
    const fields = signedFields(certificate.raw).filter(({ tag }) => tag !== VERSION);
    const serial = contentAt(fields, 0);
    const entries = [entryOf(serial), entryOf(serial, contentAt(fields, 2))];
    if (entries.some((entry) => this.#revoked.has(entry))) return true;
    const above = certificate.issuerCertificate;
    return Boolean(above) && above !== certificate && this.concern(above);
  }

  /** RFC 5280, section 5.1. */
  #add(list: Buffer): void {
    const fields = signedFields(list).filter(({ tag }) => tag === SEQUENCE);
    const issuer = contentAt(fields, 1);
    const scope = issuer.includes(SECRET_AUTHORITY) ? undefined : issuer;
    for (const { content } of fields[2] ? elements(fields[2].content) : []) {
      this.#revoked.add(entryOf(contentAt(elements(content), 0), scope));
    }
  }
}

function entryOf(serial: Buffer, issuer?: Buffer): string {
  return `${serial.toString("hex")} of ${issuer?.toString("hex") ?? "any"}`;
}

function signedFields(der: Buffer): Element[] {
  const whole = elements(contentAt(elements(der), 0));
  return elements(contentAt(whole, 0));
}

function contentAt(elements: Element[], place: number): Buffer {
  const element = elements[place];
  if (!element) throw new RangeError("an element is missing");
  return element.content;
}

function elements(der: Buffer): Element[] {
  const found = [];
  for (let start = 0; start < der.length; ) {
    const tag = der.readUInt8(start);
    let length = der.readUInt8(start + 1);
    start += 2;
    if (length >= 0x80) {
      const digits = length - 0x80;
      length = der.readUIntBE(start, digits);
      start += digits;
    }
    if (start + length > der.length) throw new RangeError("an element is incomplete");
    found.push({ tag, content: der.subarray(start, start + length) });
    start += length;
  }
  return found;
}
