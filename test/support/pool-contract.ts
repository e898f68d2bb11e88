/** A contract with its own Merkle tree and events, for the tests of followers. */
import { type Chain, type Contract, compile, deployWithPoseidon } from '../../examples/chain.ts';
import { cachedFixture } from './fixture-cache.ts';

export const POOL_DEPTH = 6;
export const DEPOSIT = 'event Deposit(bytes32 indexed commitment, uint32 position, address sender, bytes32 root);';
export const ANNOUNCED = 'event Announced(uint256[] leaves, uint256 index, uint256 root);';
export const NOTED = 'event Noted(uint256 leaf, string memo);';

/** `deposit` numbers the leaves from 1. `announce` and `note` emit events without changing the contract's tree. */
const SOURCE = `// SPDX-License-Identifier: MIT
pragma solidity ^0.8.23;
import {PoseidonT3} from "poseidon-solidity/PoseidonT3.sol";

contract Pool {
    ${DEPOSIT}
    ${ANNOUNCED}
    ${NOTED}
    uint256[${POOL_DEPTH}] private left;
    uint32 public size;
    uint256 public root;

    function deposit(uint256[] calldata commitments) external {
        for (uint256 i = 0; i < commitments.length; i++) {
            uint256 node = commitments[i];
            uint256 empty = 0;
            for (uint256 level = 0; level < ${POOL_DEPTH}; level++) {
                bool isLeft = (size >> level) & 1 == 0;
                if (isLeft) left[level] = node;
                node = PoseidonT3.hash([left[level], isLeft ? empty : node]);
                empty = PoseidonT3.hash([empty, empty]);
            }
            root = node;
            emit Deposit(bytes32(commitments[i]), ++size, msg.sender, bytes32(node));
        }
    }

    function announce(uint256[] calldata leaves, uint256 index, uint256 claimedRoot) external {
        emit Announced(leaves, index, claimedRoot);
    }

    function note(uint256 leaf, bytes calldata memo) external {
        emit Noted(leaf, string(memo));
    }
}`;

export async function deployPool(chain: Chain): Promise<Contract> {
  return await deployWithPoseidon(
    chain,
    await cachedFixture([SOURCE, String(compile)], async () => compile(SOURCE, 'Pool')),
  );
}
