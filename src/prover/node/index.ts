/** What the formats and the kernels need from Node.js: files on disk, and the kernel modules with their V8 flag. */
export { openFile } from './disk-files.ts';
export {
  KERNEL_CHOICES,
  type KernelChoice,
  loadKernelModule,
  type SelectedKernels,
  selectKernels,
} from './kernel-tiers.ts';
