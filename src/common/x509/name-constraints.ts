/**
 * The name constraints of a CA that clients import (RFC 5280, 4.2.1.10). A DNS name also permits its subdomains, and a
 * kind of name that the constraints do not mention is unrestricted. index.ts loads this module on first use.
 */
import { isIP } from 'node:net';
import {
  AsnConvert,
  Certificate,
  GeneralName,
  GeneralSubtree,
  GeneralSubtrees,
  id_ce_nameConstraints,
  NameConstraints,
} from './libraries.ts';

/** Returns the base of the smallest subtree that contains a host. */
const baseOf = (host: string): string =>
  isIP(host) === 0 ? host.replace(/^\*\./, '').toLowerCase() : `${host}/${isIP(host) === 4 ? 32 : 128}`;

const subtreesOf = (bases: readonly string[]): GeneralSubtrees =>
  new GeneralSubtrees(
    bases.map(
      (base) =>
        new GeneralSubtree({ base: new GeneralName(base.includes('/') ? { iPAddress: base } : { dNSName: base }) }),
    ),
  );

/** Returns the extension that permits only `hosts`, which must include a DNS name. */
export function constraintsFor(hosts: readonly string[]): { id: string; value: ArrayBuffer } {
  const constraints = new NameConstraints({ permittedSubtrees: subtreesOf([...new Set(hosts.map(baseOf))].sort()) });
  if (!hosts.some((host) => isIP(host))) constraints.excludedSubtrees = subtreesOf(['0.0.0.0/0', '::/0']);
  return { id: id_ce_nameConstraints, value: AsnConvert.serialize(constraints) };
}

/** Returns whether a DER certificate, with the extension of `constraintsFor` or without constraints, permits a host. */
export function permits(der: Uint8Array, host: string): boolean {
  const { extensions } = AsnConvert.parse(der, Certificate).tbsCertificate;
  const value = extensions?.find(({ extnID }) => extnID === id_ce_nameConstraints)?.extnValue;
  const subtrees = value && AsnConvert.parse(value, NameConstraints).permittedSubtrees;
  return subtrees?.some(({ base }) => `.${baseOf(host)}`.endsWith(`.${base.dNSName ?? base.iPAddress}`)) ?? true;
}
