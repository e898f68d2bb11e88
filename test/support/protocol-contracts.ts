/**
 * Contracts for the tests of examples/mappings. Semaphore v3 is the published contract. The others emit a protocol's
 * events, and keep their tree with a published library. The packages are downloaded, because only release tests need them.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { keccak_256 } from '@noble/hashes/sha3';
import { bytesToHex } from '@noble/hashes/utils';
import type { PinnedPackage } from '../../bench/circuits/npm-package.ts';
import { type Chain, type Contract, compile } from '../../examples/chain.ts';
import { R } from '../../src/common/index.ts';
import { cachedFixture } from './fixture-cache.ts';
import { foreignPackage } from './foreign-packages.ts';

const require = createRequire(import.meta.url);

const SOLIDITY_PACKAGES: readonly PinnedPackage[] = [
  {
    name: '@semaphore-protocol/contracts',
    version: '3.15.2',
    sha512: 'Jfwala1gc7GGYosIyZbTD5duQcBo/vBV3/xHWlVakpv3b8CF8uiF4vXM2XfreVQB6c25WXV4LD66W/qU+NpjdQ==',
  },
  {
    name: '@openzeppelin/contracts',
    version: '4.7.3',
    sha512: 'dGRS0agJzu8ybo44pCIf3xBaPQN/65AIXNgK8+4gzKd5kbvlqyxryUYVLJv7fK98Seyd2hDZzVEHSWAh0Bt1Yw==',
  },
  {
    name: '@zk-kit/incremental-merkle-tree.sol',
    version: '1.3.3',
    sha512: 'Tm0MfrKii0JWgYJnyK0U4tlq69SWJemh16Tv3itvW4G2C7BLzgejnBbWomYPPrDHJBDgMDvIKETnb6/w5RLroQ==',
  },
  {
    name: '@zk-kit/imt.sol',
    version: '2.0.0-beta.12',
    sha512: 'kKgopVO6zlfSiQgv3X9WykaCeyb8jGtthWGqdo1ZD7fY1bH8A7BWhhWxtoCuU5mPEgRbamw1cAoUynuLoEULsg==',
  },
  {
    name: '@iden3/contracts',
    version: '3.4.0',
    sha512: 'F2z2sWqRPGPn4hoFDrhMLYNPaGDiygsNEiNP0Jw05kWV+qcLav+fsUW0mVYaQX+S61rx954h3CWdVOQWCpLsMA==',
  },
];

/** The tree library of @semaphore-protocol/group 3.15.2. */
const SEMAPHORE_V3_TREE: PinnedPackage = {
  name: '@zk-kit/incremental-merkle-tree',
  version: '1.1.0',
  sha512: 'WnNR/GQse3lX8zOHMU8zwhgX8u3qPoul8w4GjJ0WDHq+VGJimo7EGheRZ/ILeBQabnlzAerdv3vBqYBehBeoKA==',
};

export const semaphoreV3TreeLibrary = async () => require(await foreignPackage(SEMAPHORE_V3_TREE));

const SOURCE = `// SPDX-License-Identifier: MIT
pragma solidity ^0.8.27;
import {PoseidonUnit2L, PoseidonUnit3L} from "@iden3/contracts/lib/Poseidon.sol";
import {SmtLib} from "@iden3/contracts/lib/SmtLib.sol";
import {InternalLazyIMT, LazyIMTData} from "@zk-kit/imt.sol/internal/InternalLazyIMT.sol";
import {InternalLeanIMT, LeanIMTData} from "@zk-kit/imt.sol/internal/InternalLeanIMT.sol";
import {IncrementalBinaryTree, IncrementalTreeData} from "@zk-kit/incremental-merkle-tree.sol/IncrementalBinaryTree.sol";

contract PrivacyPool {
    event LeafInserted(uint256, uint256, uint256);
    LeanIMTData private tree;

    function currentRoot() external view returns (uint256) { return InternalLeanIMT._root(tree); }

    function deposit(uint256 leaf) external {
        uint256 root = InternalLeanIMT._insert(tree, leaf);
        emit LeafInserted(tree.size, leaf, root);
    }
}

contract Waku {
    event MembershipRegistered(uint256, uint256, uint32);
    event MembershipErased(uint256, uint32, uint32);
    LazyIMTData private tree;
    mapping(uint256 => uint32) private indices;
    uint32[] private free;

    constructor() { InternalLazyIMT._init(tree, 20); }

    function root() external view returns (uint256) { return InternalLazyIMT._root(tree, 20); }

    function register(uint256 id, uint32 limit) external {
        uint256 leaf = PoseidonUnit2L.poseidon([id, limit]);
        if (free.length == 0) {
            indices[id] = uint32(tree.numberOfLeaves);
            InternalLazyIMT._insert(tree, leaf);
        } else {
            indices[id] = free[free.length - 1];
            free.pop();
            InternalLazyIMT._update(tree, leaf, indices[id]);
        }
        emit MembershipRegistered(id, limit, indices[id]);
    }

    function erase(uint256 id, bool clears) external {
        free.push(indices[id]);
        if (clears) InternalLazyIMT._update(tree, 0, indices[id]);
        emit MembershipErased(id, 1, indices[id]);
    }
}

contract Zeto {
    event UTXOMint(uint256[], address indexed, bytes);
    event UTXOTransfer(uint256[], uint256[], address indexed, bytes);
    event UTXOBurn(uint256[], uint256, address indexed, bytes);
    event ZetoLockSpent(bytes32 indexed, bytes32 indexed, address indexed, uint256[], uint256[], uint256[], bytes, bytes);
    SmtLib.Data private tree;

    constructor() { SmtLib.initialize(tree, 64); }

    function getRoot() external view returns (uint256) { return SmtLib.getRoot(tree); }

    /// Stores the outputs, and reports them with one of four events. A burn has one output.
    function spend(uint256 kind, uint256[] memory inputs, uint256[] memory outputs) external {
        for (uint256 i = 0; i < (kind == 2 ? 1 : outputs.length); i++) {
            if (outputs[i] != 0) SmtLib.addLeaf(tree, outputs[i], outputs[i]);
        }
        if (kind == 0) emit UTXOMint(outputs, msg.sender, "");
        if (kind == 1) emit UTXOTransfer(inputs, outputs, msg.sender, "memo");
        if (kind == 2) emit UTXOBurn(inputs, outputs[0], msg.sender, "");
        if (kind == 3) emit ZetoLockSpent(0, 0, msg.sender, inputs, outputs, new uint256[](0), "", "");
    }
}

contract Railgun {
    struct Token { uint8 kind; address at; uint256 id; }
    struct Note { bytes32 key; Token token; uint120 value; }
    struct OldNote { uint256 key; Token token; uint120 value; }
    struct Bundle { bytes32[3] a; bytes32 b; }
    struct Text { bytes32[4] a; bytes32 b; bytes32 c; bytes d; bytes e; }
    struct OldText { uint256[4] a; uint256[2] b; uint256[] c; }
    event Shield(uint256, uint256, Note[], Bundle[], uint256[]);
    event Shield(uint256, uint256, Note[], Bundle[]);
    event GeneratedCommitmentBatch(uint256, uint256, OldNote[], uint256[2][]);
    event Transact(uint256, uint256, bytes32[], Text[]);
    event CommitmentBatch(uint256, uint256, uint256[], OldText[]);
    IncrementalTreeData[] private trees;

    constructor() { startTree(); }

    function startTree() public { IncrementalBinaryTree.init(trees.push(), 16, uint256(keccak256("Railgun")) % ${R}); }

    function merkleRoot() external view returns (bytes32) { return bytes32(trees[trees.length - 1].root); }

    /// Inserts the notes, and reports them with one of the five events.
    function insert(uint256 kind, OldNote[] memory notes) external {
        (uint256 number, uint256 count) = (trees.length - 1, notes.length);
        uint256 start = trees[number].numberOfLeaves;
        uint256[] memory leaves = new uint256[](count);
        for (uint256 i = 0; i < count; i++) {
            leaves[i] = hash(notes[i]);
            IncrementalBinaryTree.insert(trees[number], leaves[i]);
        }
        Note[] memory shielded = abi.decode(abi.encode(notes), (Note[]));
        if (kind == 0) emit Shield(number, start, shielded, new Bundle[](count), new uint256[](count));
        if (kind == 1) emit Shield(number, start, shielded, new Bundle[](count));
        if (kind == 2) emit GeneratedCommitmentBatch(number, start, notes, new uint256[2][](count));
        if (kind == 3) emit Transact(number, start, abi.decode(abi.encode(leaves), (bytes32[])), new Text[](count));
        if (kind == 4) emit CommitmentBatch(number, start, leaves, new OldText[](count));
    }

    function hash(OldNote memory note) private pure returns (uint256) {
        uint256 token = note.token.kind == 0 ? uint160(note.token.at) : uint256(keccak256(abi.encode(note.token))) % ${R};
        return PoseidonUnit3L.poseidon([uint256(note.key), token, note.value]);
    }
}`;

/** The libraries whose sources are only interfaces, with the number of inputs of the Poseidon that replaces each. */
const POSEIDONS: Record<string, number> = {
  '@iden3/contracts/lib/Poseidon.sol:PoseidonUnit2L': 2,
  '@iden3/contracts/lib/Poseidon.sol:PoseidonUnit3L': 3,
  '@zk-kit/incremental-merkle-tree.sol/Hashes.sol:PoseidonT3': 2,
};
const POSEIDON_SOLIDITY = 'poseidon-solidity/PoseidonT3.sol:PoseidonT3';
const LIBRARIES = [
  ...Object.keys(POSEIDONS),
  POSEIDON_SOLIDITY,
  '@iden3/contracts/lib/SmtLib.sol:SmtLib',
  '@zk-kit/incremental-merkle-tree.sol/IncrementalBinaryTree.sol:IncrementalBinaryTree',
];

/** Deploys one of the contracts above, with its libraries. Rejects like `foreignPackage`. */
export function deployProtocol(chain: Chain, name: 'Semaphore' | 'PrivacyPool' | 'Railgun' | 'Waku' | 'Zeto') {
  return name === 'Semaphore'
    ? deploy(chain, '@semaphore-protocol/contracts/Semaphore.sol:Semaphore', `0x${'0'.repeat(40)}`)
    : deploy(chain, `main.sol:${name}`);
}

/** Deploys the contract `PATH:NAME`, after the libraries that it calls. */
async function deploy(chain: Chain, qualifiedName: string, ...args: readonly unknown[]): Promise<Contract> {
  let { abi, bytecode } = await build(qualifiedName);
  for (const library of LIBRARIES) {
    const placeholder = `__$${bytesToHex(keccak_256(library)).slice(0, 34)}$__`;
    if (!bytecode.includes(placeholder)) continue;
    bytecode = bytecode.replaceAll(placeholder, (await deploy(chain, library)).address.slice(2));
  }
  return await chain.deploy({ abi, bytecode }, ...args);
}

function build(qualifiedName: string) {
  return cachedFixture([qualifiedName, SOURCE, SOLIDITY_PACKAGES, String(compile)], async () => {
    const precompiled = (code: string) => ({ abi: [], bytecode: code.slice(2) });
    if (qualifiedName === POSEIDON_SOLIDITY) return precompiled(require('poseidon-solidity').PoseidonT3.bytecode);
    const inputs = POSEIDONS[qualifiedName];
    if (inputs !== undefined) return precompiled(require('circomlibjs').poseidonContract.createCode(inputs));

    const directories = new Map<string, string>();
    for (const pinned of SOLIDITY_PACKAGES) directories.set(pinned.name, await foreignPackage(pinned));
    function load(path: string): string {
      if (path === 'main.sol') return SOURCE;
      const [scope, name, ...rest] = path.split('/');
      const directory = directories.get(`${scope}/${name}`);
      const source = readFileSync(directory === undefined ? require.resolve(path) : join(directory, ...rest), 'utf8');
      // Each package requires one exact release of the compiler.
      return source.replace('pragma solidity 0.', 'pragma solidity ^0.');
    }
    const [path = '', name = ''] = qualifiedName.split(':');
    return compile(load(path), name, path, load);
  });
}
