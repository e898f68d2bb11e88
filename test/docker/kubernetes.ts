/** Renders the Helm chart, validates its manifests, and resolves each pod's environment, secret files and connections. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { parseAllDocuments } from 'yaml';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

export const CHART = 'docker/helm';

const HELM = [join(PACKAGE_ROOT, '.cache/kubernetes/bin'), ...(process.env.PATH ?? '').split(delimiter)]
  .map((dir) => join(dir, 'helm'))
  .find(existsSync);
export const WITHOUT_HELM = HELM === undefined && 'helm is not installed; see test/support/README.md';

type Labels = Readonly<Record<string, string>>;

export interface Manifest {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly labels?: Labels; readonly annotations?: Labels };
  readonly spec: Spec;
  readonly rules?: readonly { readonly verbs: readonly string[]; readonly resourceNames?: readonly string[] }[];
}

/** The `spec` fields that the tests read, combined across all resource kinds. */
interface Spec {
  readonly replicas?: number;
  readonly template?: Template;
  readonly jobTemplate?: { readonly spec: { readonly template: Template } };
  readonly podSelector?: Selector;
  readonly policyTypes?: readonly string[];
  readonly ingress?: readonly Rule[];
  readonly egress?: readonly Rule[];
  readonly triggers?: readonly { readonly metadata: Labels }[];
}

interface Selector {
  readonly matchLabels?: Labels;
  readonly matchExpressions?: readonly { readonly key: string; readonly values: readonly string[] }[];
}

interface Peer {
  readonly podSelector?: Selector;
  readonly namespaceSelector?: Selector;
  readonly ipBlock?: { readonly cidr: string };
}

interface Rule {
  readonly from?: readonly Peer[];
  readonly to?: readonly Peer[];
  readonly ports?: readonly { readonly port: number }[];
}

interface Template {
  readonly metadata: { readonly labels?: Labels };
  readonly spec: {
    readonly containers: readonly [Container];
    readonly volumes?: readonly Volume[];
    readonly nodeSelector?: Labels;
    readonly automountServiceAccountToken: boolean;
    readonly terminationGracePeriodSeconds?: number;
    readonly securityContext: Readonly<Record<string, unknown>>;
  };
}

interface Container {
  readonly image: string;
  readonly args?: readonly string[];
  readonly env?: readonly {
    readonly name: string;
    readonly value?: string;
    readonly valueFrom?: { readonly secretKeyRef?: object };
  }[];
  readonly securityContext: Readonly<Record<string, unknown>>;
  readonly resources: { readonly requests?: Labels; readonly limits: Labels };
  readonly volumeMounts?: readonly {
    readonly name: string;
    readonly mountPath: string;
    readonly subPathExpr?: string;
  }[];
}

interface Volume {
  readonly name: string;
  readonly secret?: {
    readonly secretName: string;
    readonly items?: readonly { readonly key: string; readonly path: string }[];
  };
  readonly emptyDir?: { readonly sizeLimit: string };
}

/**
 * Renders the chart with these arguments of `helm template`, or rejects with Helm's error. Parses the output as YAML 1.1,
 * as Kubernetes does, so that a file mode such as 0440 is read as octal.
 */
export async function render(...args: string[]): Promise<Manifest[]> {
  const words = ['template', 'zkraft', CHART, '--namespace', 'proofs', '--kube-version', '1.31.0', ...args];
  const { stdout } = await promisify(execFile)(HELM ?? 'helm', words, { cwd: PACKAGE_ROOT }).catch(({ stderr }) => {
    throw new Error(stderr);
  });
  return parseAllDocuments(stdout, { version: '1.1' }).flatMap((document) => {
    if (document.errors.length > 0) throw document.errors[0];
    return document.toJS() ?? [];
  });
}

interface Model {
  validate(): void;
}

/**
 * Returns a manifest's schema violations. The validator accepts unknown fields but Kubernetes does not, so the result
 * also lists unknown fields. A field counts as unknown if the validator never reads the field.
 */
export async function schemaProblems(manifest: Manifest): Promise<string[]> {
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

export interface Pod extends Template {
  /** The name of the pod or of its controller. */
  readonly name: string;
  readonly container: Container;
  /** The variables that are not from a Secret, as the kubelet resolves them for the second pod of a StatefulSet. */
  readonly env: Labels;
}

/** Expands `$(NAME)` references. As in Kubernetes, unknown names are left unchanged. */
const expanded = (text: string, env: Labels): string =>
  text.replaceAll(/\$\((\w+)\)/g, (match, name: string) => env[name] ?? match);

export const podsOf = (manifests: readonly Manifest[]): Pod[] =>
  manifests.flatMap((owner) => {
    const { template, jobTemplate } = owner.spec ?? {};
    const pod = owner.kind === 'Pod' ? (owner as unknown as Template) : (template ?? jobTemplate?.spec.template);
    if (pod === undefined) return [];
    const [container] = pod.spec.containers;
    const env: Record<string, string> = {};
    for (const { name, value, valueFrom } of container.env ?? [])
      if (!valueFrom?.secretKeyRef) env[name] = value === undefined ? `${owner.metadata.name}-2` : expanded(value, env);
    return [{ metadata: pod.metadata, spec: pod.spec, name: owner.metadata.name, container, env }];
  });

/** Maps the container path of each mounted secret file to the name of its Secret and its key. */
export function secretFilesOf(
  { spec, container, env }: Pod,
  keysOf: (secret: string) => readonly string[],
): Map<string, [secret: string, key: string]> {
  const files = new Map<string, [string, string]>();
  for (const { name, mountPath, subPathExpr } of container.volumeMounts ?? []) {
    const secret = spec.volumes?.find((volume) => volume.name === name)?.secret;
    if (secret === undefined) continue;
    for (const { key, path } of secret.items ?? keysOf(secret.secretName).map((key) => ({ key, path: key }))) {
      if (subPathExpr === undefined) files.set(`${mountPath}/${path}`, [secret.secretName, key]);
      else if (expanded(subPathExpr, env) === path) files.set(mountPath, [secret.secretName, key]);
    }
  }
  return files;
}

/** A pod, by default in the release's namespace, or an address range outside the cluster. */
export type Endpoint = { readonly labels?: Labels | undefined; readonly namespace?: string; readonly cidr?: string };

/** Returns whether the network policies permit a connection, by the rules of the Kubernetes API. */
export function isPermitted(manifests: readonly Manifest[], from: Endpoint, to: Endpoint, port: number): boolean {
  const selects = ({ matchLabels = {}, matchExpressions = [] }: Selector = {}, labels: Labels = {}): boolean =>
    Object.entries(matchLabels).every(([key, value]) => labels[key] === value) &&
    matchExpressions.every(({ key, values }) => values.includes(labels[key] ?? ''));
  const isPeer = (
    { podSelector, namespaceSelector, ipBlock }: Peer,
    { labels, namespace, cidr }: Endpoint,
  ): boolean => {
    if (ipBlock || cidr) return ipBlock?.cidr === cidr;
    const name = { 'kubernetes.io/metadata.name': namespace ?? 'proofs' };
    return (namespaceSelector ? selects(namespaceSelector, name) : !namespace) && selects(podSelector, labels);
  };
  const allows = (type: 'Ingress' | 'Egress', own: Endpoint, other: Endpoint): boolean => {
    const policies = manifests.filter(({ spec }) => spec?.policyTypes?.includes(type) && isPeer(spec, own));
    const matches = ({ ports, ...rule }: Rule, peers = rule.from ?? rule.to): boolean =>
      (ports?.some((each) => each.port === port) ?? true) && (!peers?.length || peers.some((p) => isPeer(p, other)));
    const rules = policies.flatMap(({ spec }) => (type === 'Ingress' ? spec.ingress : spec.egress) ?? []);
    return policies.length === 0 || rules.some((rule) => matches(rule));
  };
  return allows('Egress', from, to) && allows('Ingress', to, from);
}
