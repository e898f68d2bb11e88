/** Lets the formats read a `Blob` in a worker, as they read a file on disk in Node. */
import { allocationError, ZkraftError } from '../../common/core/index.ts';
import { type ByteRange, type DiskFile, setDiskReader } from '../formats/index.ts';

declare const FileReaderSync: new () => { readAsArrayBuffer(blob: Blob): ArrayBuffer };

interface BlobFile extends DiskFile {
  readonly blob: Blob;
}

export const blobFile = (blob: Blob, field: string): BlobFile => ({
  blob,
  field,
  length: blob.size,
  path: 'file',
  version: '',
});

/** Returns a part of a file of `blobFile`, by default all of it. Throws `file_invalid`. */
export function readBlob(
  file: DiskFile,
  { offset, length }: ByteRange = { offset: 0, length: file.length },
): Uint8Array {
  const { blob, field } = file as BlobFile;
  try {
    return new Uint8Array(new FileReaderSync().readAsArrayBuffer(blob.slice(offset, offset + length)));
  } catch (cause) {
    throw allocationError(cause) ?? unreadable(field, cause);
  }
}

let closedPort: InstanceType<typeof MessagePort> | undefined;

/**
 * Frees the whole buffer of `bytes` now, by moving it to a closed port. A worker creates so few objects that the garbage
 * collector would keep a whole key's buffers. `ArrayBuffer.transfer` does not free a buffer that the browser created.
 */
export function discard({ buffer }: Uint8Array): void {
  closedPort ??= new MessageChannel().port1;
  closedPort.close();
  closedPort.postMessage(null, [buffer as ArrayBuffer]);
}

export const unreadable = (field: string, cause: unknown): ZkraftError =>
  new ZkraftError(
    'file_invalid',
    `the browser cannot read ${field}: it has changed, or the browser's storage is full`,
    {
      field,
      cause,
      remedy: 'select the file again, or close other tabs',
    },
  );

export function readBlobsAsFiles(): void {
  setDiskReader((file, offset, target) => {
    const bytes = readBlob(file, { offset, length: target.length });
    target.set(bytes);
    // The file can be a witness.
    bytes.fill(0);
  });
}
