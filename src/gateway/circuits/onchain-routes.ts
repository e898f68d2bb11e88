/** Routes for on-chain use: the Solidity verifier of a circuit and the calldata of a proof. */

import { circuitParams, verifierQuery, verifierResponse } from '../../api/circuits.ts';
import { apiErrorResponses, noQuery, successBody } from '../../api/common.ts';
import { calldataResponse, taskParams } from '../../api/tasks.ts';
import type { HttpServer } from '../../common/http/index.ts';
import {
  calldataToJson,
  formatCalldata,
  invariant,
  setupStatusOf,
  toCalldata,
  ZkraftError,
} from '../../common/index.ts';
import type { PinnedCircuit } from '../../prover/internal.ts';
import type { BatchStore, TaskStore } from '../../store/index.ts';
import { resultOf, taskNotFound } from '../tasks/response.ts';
import type { Circuits } from './cache.ts';
import { forDevelopmentChains, solidityVerifier, withVersionHeader } from './solidity-verifier.ts';

/** Returns the headers that give the setup status of a verifier or a verification key. */
export function setupHeaders({ manifest }: PinnedCircuit) {
  const { trusted_setup, ptau_file } = setupStatusOf(manifest);
  return { 'x-trusted-setup': trusted_setup, ...(ptau_file !== undefined && { 'x-ptau-file': ptau_file }) };
}

export function addOnChainRoutes(
  api: HttpServer,
  { circuits, tasks, batches }: { circuits: Circuits; tasks: TaskStore; batches: BatchStore },
): void {
  api.get(
    '/circuits/:id/verifier.sol',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getSolidityVerifier',
        summary: 'Download the Solidity verifier of a circuit',
        description:
          "The contract is generated from snarkjs's template and is licensed under GPL-3.0. Its header names the circuit, the version and the setup status. With version, it remains " +
          'available after the version is retired or the circuit is removed. The circuit must have 1 to 243 public signals.',
        tags: ['circuits'],
        params: circuitParams,
        querystring: verifierQuery,
        response: {
          200: verifierResponse,
          ...apiErrorResponses('circuit_not_found', 'circuit_preparing', 'verifier_unavailable'),
        },
      },
    },
    async (request, reply) => {
      const circuit = await circuits.get(request.owner, request.params.id, request.query.version);
      const key = JSON.parse(new TextDecoder().decode(await circuits.verificationKey(circuit)));
      const source = withVersionHeader(await solidityVerifier(key), circuit);
      const isRestricted =
        circuit.manifest.trustedSetup === 'single-party' && request.query.allow_single_party_keys !== 'true';
      reply.type('text/plain; charset=utf-8').headers(setupHeaders(circuit));
      return reply.send((isRestricted ? forDevelopmentChains(source) : source) as never);
    },
  );

  api.get(
    '/tasks/:id/calldata',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getTaskCalldata',
        summary: 'Get the proof of a completed task as the arguments of a Solidity verifier',
        description: 'For a batch, use the task_id of one of its results.',
        tags: ['tasks'],
        params: taskParams,
        querystring: noQuery,
        response: {
          200: calldataResponse,
          ...apiErrorResponses('invalid_task_id', 'task_not_found', 'task_not_completed'),
        },
      },
    },
    async (request) => {
      const id = request.params.id.toLowerCase();
      const task = await tasks.find(request.owner, id);
      if (task === undefined) {
        if (await batches.findBatch(request.owner, id)) {
          const message = 'a batch has one proof per item';
          const remedy = 'use the task_id of one of its results';
          throw new ZkraftError('invalid_request', message, { field: 'id', remedy });
        }
        throw taskNotFound();
      }
      if (task.status !== 'completed') {
        throw new ZkraftError('task_not_completed', `the task is ${task.status}; only a completed task has calldata`);
      }
      const { proof, public_signals: signals } = resultOf(task);
      invariant(proof && signals, 'a completed task must have a proof and public signals');
      const args = calldataToJson(toCalldata(proof, signals));
      return successBody(request, {
        task_id: id,
        circuit_id: task.circuit_id,
        circuit_version: task.circuit_digest,
        arguments: args,
        calldata: formatCalldata(args),
      });
    },
  );
}
