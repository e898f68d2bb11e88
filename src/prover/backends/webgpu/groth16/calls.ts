/** The handlers of the calls that need the shaders. They run in the GPU process. */
import '../../../node/disk-files.ts';
import { join } from 'node:path';
import { makeDirectory, replaceFile, sha256Hex, tryReadFile, VERSION } from '../../../../common/node/index.ts';
import { openZkey } from '../../../formats/index.ts';
import type { Gpu } from '../device/index.ts';
import type { CallHandlers, GpuCalls, GpuProcessOptions } from '../host/protocol.ts';
import { FORMS } from '../wgsl/index.ts';
import { checkForm } from './known-answers.ts';
import { ResidentKeys } from './resident-keys.ts';
import { type Tuning, tune } from './tuning.ts';

/** Like `tune`, but remembers the choice in `cacheDir` for this adapter, its driver and this version of the shaders. */
async function tuneOnce(gpu: Gpu, { form, cacheDir }: GpuProcessOptions): Promise<Tuning> {
  // The parent turns this process's standard error into warnings.
  const onRejected = (reason: string): void => void process.stderr.write(`${reason}\n`);
  if (cacheDir === undefined || form !== undefined || gpu.report.software) return await tune(gpu, { form, onRejected });
  const path = join(cacheDir, `gpu-${sha256Hex(JSON.stringify([VERSION, gpu.report])).slice(0, 16)}`);
  const [name = '', rate] = tryReadFile(path)?.split(' ') ?? [];
  const isKnown = Object.hasOwn(FORMS, name) && Number(rate) > 0;
  const remembered = isKnown ? { form: name as Tuning['form'], productsPerSecond: Number(rate) } : undefined;
  const tuning = await tune(gpu, { remembered, onRejected });
  // Without the file, the next start only takes longer.
  if (tuning !== remembered)
    await makeDirectory(cacheDir, 0o700)
      .then(() => replaceFile(path, `${tuning.form} ${tuning.productsPerSecond}`))
      .catch(() => undefined);
  return tuning;
}

export function shaderCalls(options: GpuProcessOptions): Omit<CallHandlers<GpuCalls>, 'report' | 'adapters'> {
  let keys: ResidentKeys | undefined;
  let tuning: Tuning | undefined;
  const tuned = async (gpu: Gpu): Promise<Tuning> => {
    tuning ??= await tuneOnce(gpu, options);
    return tuning;
  };
  return {
    tune: async (_, { gpu }) => {
      const chosen = await tuned(gpu);
      return { ...chosen, limbBits: FORMS[chosen.form].limbs.bits };
    },
    check: ({ form, productsPerSecond }, { gpu, signal }) => {
      gpu.productsPerSecond = productsPerSecond ?? gpu.productsPerSecond;
      return checkForm(gpu, form, false, signal);
    },
    'has-key': async ({ digest }) => keys?.has(digest) === true,
    async 'load-key'({ digest, zkey }, { gpu }) {
      keys ??= new ResidentKeys(gpu, FORMS[(await tuned(gpu)).form], options.memoryBytesMax);
      await keys.load(digest, openZkey(zkey));
      return undefined;
    },
    async msm({ digest, chains }, { payload, signal }) {
      const before = process.cpuUsage();
      const read = payload && (await keys?.submit(digest, { buffer: payload.buffer, chains }, signal));
      if (read === undefined) return null;
      return async () => {
        const msms = await read();
        const { user, system } = process.cpuUsage(before);
        return { msms, cpuMs: (user + system) / 1_000 };
      };
    },
  };
}
