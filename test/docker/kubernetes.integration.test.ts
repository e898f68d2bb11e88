/** Checks the manifests against the Kubernetes schemas, the settings table, the Dockerfile and each other. */

import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { DEFAULT_SETTINGS } from '../../src/config/index.ts';
import { COORDINATOR_METRICS } from '../../src/coordinator/metrics.ts';
import { imageOf } from './dockerfile.ts';
import { environmentOf, MANIFESTS, type Manifest, podsOf, readManifests, schemaProblems } from './kubernetes.ts';
import { environmentProblems } from './settings.ts';

const manifests = readManifests();
const pods = podsOf(manifests);
const running = pods.filter(({ owner }) => ['StatefulSet', 'Deployment'].includes(owner.kind));
const manifest = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8')) as { version: string };

const findManifest = (kind: string, name: string): Manifest => {
  const [found, ...more] = manifests.filter((resource) => resource.kind === kind && resource.metadata.name === name);
  assert.ok(found !== undefined && more.length === 0, `${kind} ${name}`);
  return found;
};
/** Seconds to allow for a service to shut down: 20 s for each of three components (see src/launch/lifecycle.ts). */
const STOP_S = 60;

describe('Kubernetes manifests', () => {
  it('the manifests pass schema validation and have no unknown fields', async () => {
    for (const resource of manifests) {
      assert.deepEqual(
        await schemaProblems(resource),
        [],
        `${resource.file}: ${resource.kind} ${resource.metadata.name}`,
      );
    }
  });

  it('the manifests define no Secrets, and reference only Secrets that docker/README.md shows how to create', () => {
    assert.ok(manifests.every(({ kind }) => kind !== 'Secret'));
    const named = new Set(pods.flatMap(({ spec }) => spec.volumes.flatMap(({ secret }) => secret?.secretName ?? [])));
    assert.deepEqual([...named].sort(), ['database', 'encryption', 'grpc-certs', 'raft-certs', 'tokens']);
    const page = readFileSync(join(PACKAGE_ROOT, 'docker/README.md'), 'utf8');
    for (const name of named)
      assert.match(
        page,
        new RegExp(`create secret generic ${name} `),
        `the README must show how to create the Secret ${name}`,
      );
  });
});

describe('Kubernetes pods', () => {
  it('kustomization.yaml gives the image of every service the version of the package', () => {
    const text = readFileSync(join(PACKAGE_ROOT, MANIFESTS, 'kustomization.yaml'), 'utf8');
    for (const { container } of running) {
      assert.ok(text.includes(`name: ${container.image}\n    newTag: ${manifest.version}\n`), container.image);
    }
  });

  it("every pod runs as the image's non-root user with minimal privileges", () => {
    for (const { owner, spec, container } of pods) {
      const [user, group] = imageOf('worker').user.split(':').map(Number);
      const { runAsNonRoot, runAsUser, runAsGroup, fsGroup, seccompProfile } = spec.securityContext;
      assert.deepEqual(
        { runAsNonRoot, runAsUser, runAsGroup, fsGroup, seccompProfile },
        {
          runAsNonRoot: true,
          runAsUser: user,
          runAsGroup: group,
          fsGroup: group,
          seccompProfile: { type: 'RuntimeDefault' },
        },
        owner.metadata.name,
      );
      assert.deepEqual(container.securityContext, {
        allowPrivilegeEscalation: false,
        readOnlyRootFilesystem: true,
        capabilities: { drop: ['ALL'] },
      });
      assert.equal(spec.automountServiceAccountToken, false);
      assert.ok(container.resources.limits.memory !== undefined, owner.metadata.name);
    }
  });

  it('every pod uses only known settings and receives secrets only as files', () => {
    for (const { owner, container } of pods) {
      const env = environmentOf(container, manifests, `${owner.metadata.name}-1`);
      assert.deepEqual(environmentProblems(env), [], owner.metadata.name);
    }
  });

  it('every pod mounts exactly the volumes that it declares', () => {
    for (const { owner, spec, container } of pods) {
      const claimed = owner.spec.volumeClaimTemplates?.map(({ metadata }) => metadata.name) ?? [];
      const volumes = [...spec.volumes.map(({ name }) => name), ...claimed].sort();
      assert.deepEqual(
        [...new Set(container.volumeMounts.map(({ name }) => name))].sort(),
        volumes,
        owner.metadata.name,
      );
    }
  });
});

describe('coordinator, gateway and worker pods', () => {
  it('every service pod has a termination grace period longer than the shutdown timeout', () => {
    for (const { owner, spec } of running) {
      const drainS = owner.metadata.name.includes('worker') ? DEFAULT_SETTINGS['worker.drain_timeout'] / 1_000 : 0;
      assert.ok((spec.terminationGracePeriodSeconds ?? 0) >= STOP_S + drainS, owner.metadata.name);
    }
  });

  it('each service pod is selected by its controller and, except for worker pods, by a Service and a PodDisruptionBudget', () => {
    for (const { owner } of running) {
      const labels = owner.spec.template?.metadata.labels;
      assert.deepEqual(owner.spec.selector?.matchLabels, labels);
      const selecting = manifests.filter(
        ({ kind, spec }) =>
          (kind === 'Service' && JSON.stringify(spec.selector) === JSON.stringify(labels)) ||
          (kind === 'PodDisruptionBudget' && JSON.stringify(spec.selector?.matchLabels) === JSON.stringify(labels)),
      );
      const expected = owner.metadata.name === 'worker' ? [] : ['PodDisruptionBudget', 'Service'];
      assert.deepEqual(selecting.map(({ kind }) => kind).sort(), expected, owner.metadata.name);
    }
    for (const { kind, spec } of manifests) {
      if (kind === 'PodDisruptionBudget') assert.equal(spec.maxUnavailable, 1);
    }
  });
});

describe('coordinator StatefulSet', () => {
  const set = findManifest('StatefulSet', 'coordinator');
  const service = findManifest('Service', 'coordinators');
  const replicas = set.spec.replicas ?? 0;
  const names = Array.from(
    { length: replicas },
    (_, i) => `${set.metadata.name}-${(set.spec.ordinals?.start ?? 0) + i}`,
  );
  const settings = findManifest('ConfigMap', 'coordinator').data ?? {};

  it('coordinators are addressed by pod DNS names, which are published before the pods are ready', () => {
    assert.equal(set.spec.serviceName, service.metadata.name);
    assert.equal(service.spec.clusterIP, 'None');
    assert.equal(service.spec.publishNotReadyAddresses, true);
    assert.deepEqual(
      settings.COORDINATOR_RAFT_PEERS?.split(','),
      names.map((name) => `${name}=${name}.${service.metadata.name}:7000`),
    );
    const [pod] = pods.filter(({ owner }) => owner === set);
    assert.ok(pod);
    for (const name of names) {
      const env = environmentOf(pod.container, manifests, name);
      assert.equal(env.COORDINATOR_ID, name);
      assert.equal(env.ZKRAFT_COORDINATOR_ADVERTISE_ADDRESS, `${name}.${service.metadata.name}:9090`);
    }
    assert.deepEqual(
      findManifest('ConfigMap', 'worker').data?.WORKER_COORDINATOR_ADDRESS?.split(','),
      names.map((name) => `${name}.${service.metadata.name}:9090`),
    );
  });

  it('the coordinator StatefulSet stores each Raft directory in a separate persistent volume', () => {
    assert.deepEqual(
      set.spec.volumeClaimTemplates?.map(({ metadata }) => metadata.name),
      ['raft'],
    );
    const mount = set.spec.template?.spec.containers[0]?.volumeMounts.find(({ name }) => name === 'raft');
    assert.equal(mount?.mountPath, settings.COORDINATOR_RAFT_DIR);
  });

  it('the coordinator StatefulSet has the same ports as its Service and its image', () => {
    const ports = set.spec.template?.spec.containers[0]?.ports ?? [];
    assert.deepEqual(
      service.spec.ports?.map(({ targetPort, port }) => [targetPort, port]),
      ports.map(({ name, containerPort }) => [name, containerPort]),
    );
    assert.deepEqual(ports.map(({ containerPort }) => containerPort).sort(), [...imageOf('coordinator').ports].sort());
  });
});

describe('network policies', () => {
  const policies = manifests.filter(({ kind }) => kind === 'NetworkPolicy');
  const component = (labels: Readonly<Record<string, string>> | undefined): string | undefined =>
    labels?.['app.kubernetes.io/component'];

  it('the network policies deny ingress by default', () => {
    const closed = policies.find(({ spec }) => Object.keys(spec.podSelector ?? {}).length === 0);
    assert.deepEqual(closed?.spec.policyTypes, ['Ingress']);
    assert.equal(closed?.spec.ingress, undefined);
  });

  it('the network policies allow only coordinators to connect to the Raft port', () => {
    const reaching = policies.flatMap(({ spec }) =>
      (spec.ingress ?? [])
        .filter(({ ports }) => ports === undefined || ports.some(({ port }) => port === 7000))
        .map(({ from }) => [
          component(spec.podSelector?.matchLabels),
          from?.map((peer) => component(peer.podSelector?.matchLabels)),
        ]),
    );
    assert.deepEqual(reaching, [['coordinator', ['coordinator']]]);
  });

  it('the network policies allow workers to reach the gRPC port and clients to reach the gateway', () => {
    const rules = policies.flatMap(({ spec }) =>
      (spec.ingress ?? []).map(({ from, ports }) => ({
        to: component(spec.podSelector?.matchLabels),
        from: from?.map((peer) => component(peer.podSelector?.matchLabels)),
        ports: ports?.map(({ port }) => port),
      })),
    );
    assert.ok(
      rules.some(
        (rule) => rule.to === 'coordinator' && String(rule.from) === 'worker' && String(rule.ports) === '9090',
      ),
    );
    assert.ok(rules.some((rule) => rule.to === 'gateway' && rule.from === undefined && String(rule.ports) === '8080'));
  });
});

describe('worker autoscaler', () => {
  it('the autoscaler scales the worker Deployment on a metric that the coordinator exports', () => {
    const { spec } = findManifest('HorizontalPodAutoscaler', 'worker');
    assert.equal(
      findManifest(spec.scaleTargetRef?.kind ?? '', spec.scaleTargetRef?.name ?? '').metadata.name,
      'worker',
    );
    for (const { external } of spec.metrics ?? []) assert.ok(external.metric.name in COORDINATOR_METRICS);
    assert.ok(existsSync(join(PACKAGE_ROOT, MANIFESTS, 'worker-autoscaler.yaml')));
  });
});
