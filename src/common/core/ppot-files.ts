/**
 * The files `ppot_0080_NN.ptau` of the Perpetual Powers of Tau, which are prepared for phase 2.
 *
 * Their publisher lists no hashes, and these were not computed from the files. A hash is listed only if two unrelated
 * projects publish it. The first is Nightfall 4 (EYBlockchain/nightfall_4_CE on GitHub), and the second is:
 *
 *   8         williamtran03/PubliclyVerifiableSolvencySystem
 *   10        blueshift-gg/xark-examples
 *   12 to 14  Iamshi-vissa/zkred
 *   15 to 21  0xCurvy/zk-trusted-ceremony
 *   22        jwinterm/shieldedETH
 *   23        the instructions for verifying Citrea's ceremony
 *   24        darth-cy/apogee-vm
 *
 * No second source is known for the powers 9 and 11. Ceremonies of zkraft need no power below 8 or above 24.
 */

export interface PpotFile {
  /** The published file name, such as `ppot_0080_13.ptau`. */
  readonly name: string;
  readonly url: string;
  /** SHA-256 digest of the file in lower-case hex. */
  readonly sha256: string;
}

/** The SHA-256 digest of each power's file. */
const DIGESTS = {
  8: '5c411c13838e8e3ff80b6f87b81a0a92a66d2e64e82dd6af88ffc8ea89a548f6',
  10: '75b53cf75b5a1068d3a19575bf8164231b8a4babbf15383490de9c0144a15bf8',
  12: '35e163120e724a60853d0dd76ec54037f7c7b00584392255f71a4341d5a05c50',
  13: 'ccee28086e4b81d81a6e16fdee054d1dbd5276362e2662d4205d31de45cb930f',
  14: '3ca1149e9349b22b0ee0649399cfb787677129b7b1189d1899fc0d615d9583db',
  15: '4a8eb5a754ed4710d6ad603c2e1a89c72325a448e4474f8694d2c71c7c272f3d',
  16: 'ed3622a7c79b0b49aadd134ebbc5b77df8c8c59bccebdfd0d9bf2c1a51561cf9',
  17: 'f807e065fde53f72f4bf4d57140fab85b26daa6cc95bdfec7cce93622b3a367c',
  18: '9693220206afab749e3d88d4ab5fdf5d36120ea102e7e587ccea0e7a5208e711',
  19: 'd0cadfb7d5bad6c5e0b012fb1c4bbaa3cc98fe249988f9f99d1818175e4c2015',
  20: '560412532a1205145d5f21585274fb2cef61273496ddc7186aec855aab01a8cd',
  21: 'b4131202088141088d83fc05d654a142b51117df0960568613069e0719e7645a',
  22: '9f50df02e370796098cecbb025d46a44c7165cac8bc5ebedd76d97f1129d9653',
  23: '05085994c8aa34e4925585202e178e09fb8acc04e9565311751e8a04dec81cb1',
  24: 'd21a509863a643b8fd15af9b2f6f8af9b5928b3138af591edc2b7a731b8c2938',
};

/** The powers in `DIGESTS`, for messages. */
export const PPOT_POWERS = '8, 10 and 12 to 24';

/** Returns the smallest listed file that satisfies `matches`. */
export function findPpotFile(matches: (power: number, sha256: string) => boolean): PpotFile | undefined {
  const found = Object.entries(DIGESTS).find(([power, sha256]) => matches(Number(power), sha256));
  if (found === undefined) return undefined;
  const name = `ppot_0080_${found[0].padStart(2, '0')}.ptau`;
  return {
    name,
    url: `https://pse-trusted-setup-ppot.s3.eu-central-1.amazonaws.com/pot28_0080/${name}`,
    sha256: found[1],
  };
}

/** Returns the published name of the listed file that has this SHA-256 digest. */
export const ppotNameOf = (digest: string | undefined): string | undefined =>
  findPpotFile((_, sha256) => sha256 === digest)?.name;
