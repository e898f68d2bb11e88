/** An S3-compatible bucket. The AWS SDK is loaded on first use, because loading it takes time and memory. */
import type { IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import type * as Sdk from '@aws-sdk/client-s3';
import { systemCodeOf, ZkraftError } from '../../../common/index.ts';
import type { ByteChunks } from '../../../prover/internal.ts';

export interface S3Options {
  readonly bucket: string;
  readonly region: string;
  /** Prefix of the S3 key of each new object. */
  readonly prefix: string;
  /** URL of the service. Default: Amazon S3. */
  readonly endpoint?: string | undefined;
  readonly pathStyle: boolean;
  /** Default: the credential provider chain of the AWS SDK. */
  readonly credentials?: { readonly accessKeyId: string; readonly secretAccessKey: string } | undefined;
}

/** Time within which a download must start. S3 does not interrupt a running download when its URL expires. */
const URL_LIFETIME_SECONDS = 300;
const CONNECT_MS = 5_000;
const IDLE_MS = 60_000;
export const S3_SOCKETS_MAX = 256;

/** S3 error names which mean that an object, a multipart upload or one of its parts does not exist. */
const MISSING = /^(NoSuchKey|NotFound|NoSuchUpload|InvalidPart)$/;
/** Each row holds a pattern for the error name and HTTP status, the setting at fault, and the remedy. */
const REMEDIES: readonly (readonly [RegExp, string, string])[] = [
  [/NoSuchBucket|InvalidBucketName/, 's3.bucket', 'create the bucket, or check s3.bucket'],
  [/Redirect|AuthorizationHeaderMalformed|HTTP 301/, 'AWS_REGION', "set AWS_REGION to the bucket's region"],
  [/RequestTimeTooSkewed/, 's3', "correct this machine's clock"],
  [
    /Credentials|Token|HTTP 40[13]/,
    'AWS_ACCESS_KEY_ID',
    'check the AWS credentials (AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a credentials file or an IAM role) and their permissions',
  ],
];

const ignore = (): void => {};

/** A client for one S3 bucket. S3 failures are reported as `artifact_not_found` or `storage_unavailable`. */
export class S3Bucket {
  readonly #options: S3Options;
  #client: Sdk.S3 | undefined;

  constructor(options: S3Options) {
    this.#options = options;
  }

  keyOf(name: string): string {
    return `${this.#options.prefix}${name}`;
  }

  /** Starts a multipart upload and returns its ID. */
  startUpload(key: string): Promise<string> {
    return this.#call('starting the upload of', key, async (s3, object) => {
      return (await s3.createMultipartUpload(object)).UploadId as string;
    });
  }

  /** Uploads a part, numbered from 0, and returns its ETag. A `ZkraftError` from `chunks` is rethrown unchanged. */
  writePart(key: string, uploadId: string, part: number, bytes: number, chunks: ByteChunks): Promise<string> {
    return this.#call('writing', key, async (s3, object) => {
      // The SDK does not end a request whose body fails, so abort the request explicitly.
      const abort = new AbortController();
      const body = Readable.from(chunks, { objectMode: false }).on('error', (error) => abort.abort(error));
      try {
        const request = { ...object, UploadId: uploadId, PartNumber: part + 1, ContentLength: bytes, Body: body };
        return (await s3.uploadPart(request, { abortSignal: abort.signal })).ETag as string;
      } catch (thrown) {
        abort.abort(thrown);
        throw abort.signal.reason;
      } finally {
        body.destroy();
      }
    });
  }

  /** Assembles the object from its parts, unless an earlier or concurrent call has done so. */
  async completeUpload(key: string, uploadId: string, etags: readonly string[]): Promise<void> {
    if (await this.has(key)) return;
    const parts = etags.map((etag, part) => ({ ETag: etag, PartNumber: part + 1 }));
    try {
      await this.#call('completing the upload of', key, (s3, object) =>
        s3.completeMultipartUpload({ ...object, UploadId: uploadId, MultipartUpload: { Parts: parts } }),
      );
    } catch (error) {
      if (!(await this.has(key))) throw error;
    }
  }

  async abortUpload(key: string, uploadId: string): Promise<void> {
    await exists(
      this.#call('aborting the upload of', key, (s3, object) =>
        s3.abortMultipartUpload({ ...object, UploadId: uploadId }),
      ),
    );
  }

  has(key: string): Promise<boolean> {
    return exists(this.#call('looking for', key, (s3, object) => s3.headObject(object)));
  }

  async *read(key: string, offset: number): AsyncGenerator<Uint8Array> {
    const response = await this.#call('reading', key, (s3, object) =>
      s3.getObject({ ...object, ...(offset > 0 && { Range: `bytes=${offset}-` }) }),
    );
    const body = response.Body as IncomingMessage;
    // The SDK may stop applying its idle timeout once the response headers arrive, so set a timeout on the body.
    if (!body.complete) body.setTimeout(IDLE_MS, () => body.destroy());
    try {
      yield* body;
    } catch (thrown) {
      throw this.#errorOf(thrown, 'reading', key);
    }
  }

  async remove(key: string): Promise<void> {
    await exists(this.#call('deleting', key, (s3, object) => s3.deleteObject(object)));
  }

  /** Returns a presigned URL. The URL grants access to the object and must not be logged. */
  downloadUrl(key: string): Promise<string> {
    return this.#call('signing a URL for', key, async (s3, object) => {
      const { GetObjectCommand } = await import('@aws-sdk/client-s3');
      const { getSignedUrl } = await import('@aws-sdk/s3-request-presigner');
      return getSignedUrl(s3, new GetObjectCommand(object), { expiresIn: URL_LIFETIME_SECONDS });
    });
  }

  close(): void {
    this.#client?.destroy();
  }

  async #call<T>(
    operation: string,
    key: string,
    send: (s3: Sdk.S3, object: { Bucket: string; Key: string }) => Promise<T>,
  ): Promise<T> {
    const { bucket, region, endpoint, pathStyle, credentials } = this.#options;
    const { S3 } = await import('@aws-sdk/client-s3');
    try {
      this.#client ??= new S3({
        region,
        forcePathStyle: pathStyle,
        ...(endpoint && { endpoint }),
        ...(credentials && { credentials: { ...credentials } }),
        // Not every compatible server supports the checksums of the SDK, and readers verify the SHA-256 digest anyway.
        requestChecksumCalculation: 'WHEN_REQUIRED',
        responseChecksumValidation: 'WHEN_REQUIRED',
        requestHandler: {
          connectionTimeout: CONNECT_MS,
          socketTimeout: IDLE_MS,
          httpAgent: { maxSockets: S3_SOCKETS_MAX },
          httpsAgent: { maxSockets: S3_SOCKETS_MAX },
        },
        // Without a logger, the SDK writes warnings to the console.
        logger: { debug: ignore, info: ignore, warn: ignore, error: ignore },
      });
      // The class must not be named `Bucket`, because TypeScript 7.0 would then miscompile this property name.
      return await send(this.#client, { Bucket: bucket, Key: key });
    } catch (thrown) {
      throw this.#errorOf(thrown, operation, key);
    }
  }

  /** Converts an SDK error. The original is dropped, because it can contain addresses and parts of the credentials. */
  #errorOf(thrown: unknown, operation: string, key: string): ZkraftError {
    if (thrown instanceof ZkraftError) return thrown;
    const { name = 'Error', $metadata } = thrown as Partial<Sdk.S3ServiceException>;
    if (MISSING.test(name)) {
      const message = `S3 object ${key} is missing (${name})`;
      return new ZkraftError('artifact_not_found', message, { remedy: 'restore the object or upload the file again' });
    }
    const status = $metadata?.httpStatusCode;
    const reason = status === undefined ? `${systemCodeOf(thrown) ?? name}` : `${name}, HTTP ${status}`;
    const [, field = 's3.endpoint', remedy = 'retry later, or check s3.endpoint'] =
      REMEDIES.find(([pattern]) => pattern.test(reason)) ?? [];
    const message = `an S3 request failed while ${operation} object ${key} (${reason})`;
    return new ZkraftError('storage_unavailable', message, { field, remedy });
  }
}

async function exists(request: Promise<unknown>): Promise<boolean> {
  try {
    await request;
    return true;
  } catch (error) {
    if (systemCodeOf(error) === 'artifact_not_found') return false;
    throw error;
  }
}
