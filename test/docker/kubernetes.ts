/** Parses and validates the Kubernetes manifests, and resolves each pod's environment and secret mounts. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseAllDocuments } from 'yaml';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { filesUnder } from '../repo/source-tree.ts';

export const MANIFESTS = 'docker/kubernetes';

export interface Manifest {
  readonly file: string;
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly namespace?: string; readonly labels?: Record<string, string> };
  readonly spec: Spec;
  readonly data?: Readonly<Record<string, string>>;
}

/** The `spec` fields that the tests read, combined across all resource kinds. */
export interface Spec {
  readonly replicas?: number;
  readonly serviceName?: string;
  readonly clusterIP?: string;
  readonly publishNotReadyAddresses?: boolean;
  readonly ordinals?: { readonly start: number };
  readonly maxUnavailable?: number;
  readonly selector?: Readonly<Record<string, string>> & { readonly matchLabels?: Readonly<Record<string, string>> };
  readonly ports?: readonly { readonly name: string; readonly port: number; readonly targetPort: string }[];
  readonly template?: { readonly metadata: { readonly labels: Record<string, string> }; readonly spec: PodSpec };
  readonly jobTemplate?: { readonly spec: { readonly template: { readonly spec: PodSpec } } };
  readonly volumeClaimTemplates?: readonly { readonly metadata: { readonly name: string } }[];
  readonly podSelector?: { readonly matchLabels?: Readonly<Record<string, string>> };
  readonly policyTypes?: readonly string[];
  readonly ingress?: readonly Rule[];
  readonly scaleTargetRef?: { readonly kind: string; readonly name: string };
  readonly metrics?: readonly { readonly external: { readonly metric: { readonly name: string } } }[];
}

interface Rule {
  readonly from?: readonly { readonly podSelector?: { readonly matchLabels?: Readonly<Record<string, string>> } }[];
  readonly ports?: readonly { readonly port: number }[];
}

export interface PodSpec {
  readonly containers: readonly Container[];
  readonly volumes: readonly Volume[];
  readonly hostNetwork?: boolean;
  readonly automountServiceAccountToken?: boolean;
  readonly terminationGracePeriodSeconds?: number;
  readonly securityContext: Readonly<Record<string, unknown>>;
  readonly affinity?: { readonly podAntiAffinity?: Readonly<Record<string, readonly object[]>> };
}

interface Probe {
  readonly httpGet: { readonly path: string; readonly port: string };
}

export interface Container {
  readonly image: string;
  readonly args: readonly string[];
  readonly env?: readonly {
    readonly name: string;
    readonly value?: string;
    readonly valueFrom?: { readonly fieldRef?: { readonly fieldPath: string } };
  }[];
  readonly envFrom: readonly { readonly configMapRef?: { readonly name: string } }[];
  readonly ports?: readonly { readonly name: string; readonly containerPort: number }[];
  readonly securityContext: Readonly<Record<string, unknown>>;
  readonly resources: { readonly requests: object; readonly limits: { readonly memory?: string } };
  readonly startupProbe?: Probe;
  readonly livenessProbe?: Probe;
  readonly readinessProbe?: Probe;
  readonly volumeMounts: readonly {
    readonly name: string;
    readonly mountPath: string;
    readonly subPath?: string;
    readonly subPathExpr?: string;
  }[];
}

interface Volume {
  readonly name: string;
  readonly secret?: {
    readonly secretName: string;
    readonly items?: readonly { readonly key: string; readonly path: string }[];
  };
  readonly emptyDir?: object;
}

/**
 * Reads all manifests except kustomization.yaml. Parses them as YAML 1.1, as Kubernetes does, so that a file mode such
 * as 0440 is read as octal.
 */
export const readManifests = (): Manifest[] =>
  filesUnder(MANIFESTS, '.yaml')
    .filter((file) => !file.endsWith('kustomization.yaml'))
    .flatMap((file) => manifestsOf(readFileSync(join(PACKAGE_ROOT, file), 'utf8'), file));

const manifestsOf = (text: string, file: string): Manifest[] =>
  parseAllDocuments(text, { version: '1.1', merge: true }).map((document) => {
    const [problem] = document.errors;
    if (problem !== undefined) throw new Error(`${file}: ${problem.message}`);
    return { file, ...(document.toJS() as Omit<Manifest, 'file'>) };
  });

interface Model {
  validate(): void;
}

/**
 * Returns a manifest's schema violations. The validator accepts unknown fields but Kubernetes does not, so the result
 * also lists unknown fields. A field counts as unknown if the validator never reads the field.
 */
export async function schemaProblems({ file: _, ...manifest }: Manifest): Promise<string[]> {
  const { apiVersion, kind } = manifest;
  const models = (await import(`kubernetes-models/${apiVersion}`)) as Record<string, { prototype: Model } | undefined>;
  const Kind = models[kind];
  if (Kind === undefined) return [`${apiVersion} has no ${kind}`];
  const seen = new Set<string>();
  try {
    // Call `validate` directly on the proxy from `watched`, which records the fields that are read. An instance of
    // `Kind` would validate a copy of the manifest, bypassing the proxy.
    Kind.prototype.validate.call(watched(manifest, '', seen) as Model);
  } catch (error) {
    return [(error as Error).message];
  }
  return fieldsOf(manifest, '').filter((path) => !seen.has(path));
}

/** Wraps `value` in a proxy. Whenever a field is read, at any depth, the proxy adds the field's path to `seen`. */
function watched(value: unknown, path: string, seen: Set<string>): unknown {
  if (typeof value !== 'object' || value === null) return value;
  return new Proxy(value, {
    get: (target, name) => {
      if (typeof name === 'symbol') return Reflect.get(target, name);
      seen.add(`${path}/${name}`);
      return watched(Reflect.get(target, name), `${path}/${name}`, seen);
    },
  });
}

function fieldsOf(value: unknown, path: string): string[] {
  if (typeof value !== 'object' || value === null) return [];
  return Object.entries(value).flatMap(([name, inner]) => [`${path}/${name}`, ...fieldsOf(inner, `${path}/${name}`)]);
}

export const podsOf = (manifests: readonly Manifest[]): { owner: Manifest; spec: PodSpec; container: Container }[] =>
  manifests.flatMap((owner) => {
    const { template, jobTemplate } = owner.spec ?? {};
    const spec = owner.kind === 'Pod' ? (owner.spec as PodSpec) : (template ?? jobTemplate?.spec.template)?.spec;
    return spec === undefined ? [] : spec.containers.map((container) => ({ owner, spec, container }));
  });

/**
 * Resolves a container's environment as the kubelet does, by applying `envFrom` and then `env`. A value in `env` may
 * reference earlier variables.
 */
export function environmentOf(
  container: Container,
  manifests: readonly Manifest[],
  podName: string,
): Record<string, string> {
  const env: Record<string, string> = {};
  for (const { configMapRef } of container.envFrom) {
    const map = manifests.find(({ kind, metadata }) => kind === 'ConfigMap' && metadata.name === configMapRef?.name);
    if (map === undefined) throw new Error(`unknown ConfigMap ${configMapRef?.name}`);
    Object.assign(env, map.data);
  }
  for (const { name, value, valueFrom } of container.env ?? []) {
    if (valueFrom !== undefined && valueFrom.fieldRef?.fieldPath !== 'metadata.name')
      throw new Error(`unsupported valueFrom source for ${name}`);
    env[name] = value === undefined ? podName : expanded(value, env);
  }
  return env;
}

/** Expands `$(NAME)` references. As in Kubernetes, unknown names are left unchanged. */
const expanded = (text: string, env: Readonly<Record<string, string>>): string =>
  text.replaceAll(/\$\((\w+)\)/g, (match, name: string) => env[name] ?? match);

/** Maps the container path of each mounted secret file to its source, written as `<Secret name>/<key>`. */
export function secretFilesOf(
  spec: PodSpec,
  container: Container,
  env: Readonly<Record<string, string>>,
  keysOf: (secret: string) => readonly string[],
): Map<string, string> {
  const files = new Map<string, string>();
  for (const mount of container.volumeMounts) {
    const secret = spec.volumes.find(({ name }) => name === mount.name)?.secret;
    if (secret === undefined) continue;
    const items = secret.items ?? keysOf(secret.secretName).map((key) => ({ key, path: key }));
    const sub = mount.subPath ?? (mount.subPathExpr === undefined ? undefined : expanded(mount.subPathExpr, env));
    for (const { key, path } of items) {
      if (sub === undefined) files.set(`${mount.mountPath}/${path}`, `${secret.secretName}/${key}`);
      else if (sub === path) files.set(mount.mountPath, `${secret.secretName}/${key}`);
    }
  }
  return files;
}
