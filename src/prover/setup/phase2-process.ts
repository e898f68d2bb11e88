/**
 * Entry point of the phase 2 child process. Reports the outcome and exits explicitly, because snarkjs leaves threads
 * running.
 */
import { ZkraftError } from '../../common/index.ts';
import { type Phase2Message, type Phase2Request, runPhase2 } from './phase2.ts';

const send = (message: Phase2Message): Promise<void> =>
  new Promise((resolve) => {
    if (process.send === undefined) resolve();
    else process.send(message, undefined, {}, () => resolve());
  });

// Exit if the parent process dies.
process.on('disconnect', () => process.exit(1));

try {
  // The argument comes from phase2.ts and needs no validation.
  const request = JSON.parse(process.argv[2] ?? '') as Phase2Request;
  const verificationKey = await runPhase2(request, (stage) => void send({ kind: 'stage', stage }));
  await send({ kind: 'done', verificationKey });
} catch (thrown) {
  await send({ kind: 'failed', error: ZkraftError.from(thrown).toJSON() });
}
process.exit(0);
