/** What the formats and the kernels need from Node.js: files on disk, and the kernel modules with their V8 flag. */
export { canUseAddon, isNativeKernel, loadAddon, NATIVE_TIERS, type NativeTier, withAddon } from './addon.ts';
export { openFile } from './disk-files.ts';
export {
  type KernelChoice,
  loadKernelModule,
  type SelectedKernels,
  selectKernels,
  selectProvingKernels,
} from './kernel-tiers.ts';
