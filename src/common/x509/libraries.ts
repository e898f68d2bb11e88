/**
 * The X.509 libraries. The build includes them in this module, because they consist of hundreds of files. Import it only
 * on first use: it is large, and its polyfill modifies the global `Reflect`.
 */
import 'reflect-metadata';

export { AsnConvert } from '@peculiar/asn1-schema';
export {
  Certificate,
  GeneralName,
  GeneralSubtree,
  GeneralSubtrees,
  id_ce_nameConstraints,
  NameConstraints,
} from '@peculiar/asn1-x509';
export * as x509 from '@peculiar/x509';
