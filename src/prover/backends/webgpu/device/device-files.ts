/** Finds the device files through which Linux drivers reach a GPU, and tries to open them. */
import { open, readdir, readFile, stat } from 'node:fs/promises';

export interface DeviceFile {
  readonly path: string;
  /** The error code of opening the file for reading and writing, if that failed. */
  readonly error: string | undefined;
  readonly mode: number;
  readonly gid: number;
  /** The name of `gid`. A container often has none for a group of its host. */
  readonly group: string | undefined;
}

const GPU_DEVICE = /^\/dev\/(nvidia(\d+|ctl)|dxg|dri\/renderD\d+)$/;

/** Returns no files on other platforms. Never rejects. */
export async function findDeviceFiles(): Promise<DeviceFile[]> {
  const paths = [...(await pathsIn('/dev')), ...(await pathsIn('/dev/dri'))].filter((path) => GPU_DEVICE.test(path));
  const groups = await readFile('/etc/group', 'utf8').catch(() => '');
  const files: DeviceFile[] = [];
  for (const path of paths) {
    const stats = await stat(path).catch(() => undefined);
    if (stats === undefined) continue;
    const group = new RegExp(`^([\\w.-]+):.*:${stats.gid}:`, 'm').exec(groups)?.[1];
    files.push({ path, error: await errorOfOpening(path), mode: stats.mode, gid: stats.gid, group });
  }
  return files;
}

async function pathsIn(directory: string): Promise<string[]> {
  const names = await readdir(directory).catch(() => []);
  return names.map((name) => `${directory}/${name}`);
}

async function errorOfOpening(path: string): Promise<string | undefined> {
  try {
    await (await open(path, 'r+')).close();
    return undefined;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code;
  }
}
