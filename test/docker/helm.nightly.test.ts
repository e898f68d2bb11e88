/**
 * Runs the commands of docker/helm/README.md under a real kubelet, on one node. Each test continues from the previous one.
 *
 * A loop stands in for KEDA. It sends each ScaledObject's own query to a real Prometheus, and applies the result at once,
 * without the delay before a scale-down.
 */
import assert from 'node:assert/strict';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { inspect } from 'node:util';
import { parse, stringify } from 'yaml';
import { CONTRACT } from '../../bench/trees/simulated-chain.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { MAIN } from '../support/cli.ts';
import { addVolumes, startCluster, WITHOUT_CLUSTER } from './kubelet.ts';
import { CHART } from './kubernetes.ts';
import { SANDBOX_ADDRESS, type Sandbox, withoutSandbox } from './sandbox.ts';

const ROWS = 3_000;
const PROMETHEUS = `${SANDBOX_ADDRESS}:9095`;
/** KEDA holds a pool at the number of replicas in this annotation. */
const PAUSE = 'autoscaling.keda.sh/paused-replicas';
const UPGRADE = 'helm upgrade zkraft docker/helm --namespace zkraft --values values.yaml --wait --timeout 15m';

const read = (path: string): string => readFileSync(join(PACKAGE_ROOT, path), 'utf8');

/** Returns the README's first block of commands that contains `text`. */
const documented = (text: string): string =>
  [...read(`${CHART}/README.md`).matchAll(/^```sh\n([^`]+)\n```/gm)].find(([block]) => block.includes(text))?.[1] ??
  assert.fail(`the README has no command with ${text}`);

const TRIAL = parse(read(`${CHART}/profiles/trial.yaml`));
const AUTOSCALED = {
  ...TRIAL,
  coordinator: { ...TRIAL.coordinator, external: { enabled: true, type: 'NodePort', sourceRanges: ['0.0.0.0/0'] } },
  poolDefaults: { ...TRIAL.poolDefaults, autoscaling: { enabled: true, maxReplicas: 3 } },
  pools: { cpu: {}, acme: { owners: ['acme'], threads: 2 } },
  monitoring: { prometheusUrl: `http://${PROMETHEUS}` },
  backup: { existingClaim: 'small' },
};

const SCALED_OBJECTS = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: scaledobjects.keda.sh }
spec:
  group: keda.sh
  scope: Namespaced
  names: { kind: ScaledObject, plural: scaledobjects }
  versions:
    - { name: v1alpha1, served: true, storage: true, schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } } }`;

const SMALL_CLAIM = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: small, namespace: zkraft }
spec: { storageClassName: small, volumeName: small-0, accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Mi } } }`;

/** A database outside the release, which accepts TLS with a certificate from a private CA. */
const DATABASE = `
apiVersion: v1
kind: Pod
metadata: { name: db, namespace: default, labels: { app: db } }
spec:
  securityContext: { runAsUser: 999, fsGroup: 999 }
  containers:
    - name: db
      image: ${parse(read(`${CHART}/values.yaml`)).database.trial.image}
      args: [postgres, -c, ssl=on, -c, ssl_cert_file=/tls/db.crt, -c, ssl_key_file=/tls/db.key]
      env: [{ name: POSTGRES_USER, value: zkraft }, { name: POSTGRES_DB, value: zkraft }, { name: POSTGRES_PASSWORD, value: pw }]
      readinessProbe: { tcpSocket: { port: 5432 }, periodSeconds: 1 }
      volumeMounts: [{ name: tls, mountPath: /tls }]
  volumes: [{ name: tls, secret: { secretName: db, defaultMode: 416 } }]`;

describe('the Helm chart under a kubelet', { skip: WITHOUT_CLUSTER || withoutSandbox(['helm', 'prometheus']) }, () => {
  let cluster: Sandbox;
  let stopScaling = async (): Promise<void> => {};
  /** The sizes that the stand-in has given to each Deployment, in order. */
  const sizes: Record<string, number[]> = { 'worker-cpu': [], 'worker-acme': [] };

  const at = (name: string): string => join(cluster.dir, name);
  const sh = (script: string): Promise<string> => cluster.run(script, { cwd: cluster.dir });
  const failure = (script: string): Promise<string> =>
    sh(script).then(
      () => assert.fail(`${script} succeeded`),
      ({ message }) => message,
    );
  const kubectl = (words: string): Promise<string> => sh(`kubectl --namespace zkraft ${words}`);
  const apply = (manifest: string): Promise<string> => sh(`kubectl apply --filename - <<'END'${manifest}\nEND`);
  const json = async (script: string) => JSON.parse(await sh(script));
  const sql = (text: string) => kubectl(`exec postgres-0 -- psql -U zkraft -At -c "${text}"`);
  const secret = (name: string) => kubectl(`get secret ${name} --output 'go-template={{.data.key | base64decode}}'`);
  const setValues = (values: object): void => writeFileSync(at('values.yaml'), stringify(values));
  const invitations = async (): Promise<{ id: string; pool: string; workers: number }[]> =>
    (await json('zkraft admin workers invitations --json')).invitations;
  const podsOf = async (pool: string): Promise<number> =>
    (await json(`kubectl -n zkraft get pods -o json --selector zkraft.dev/pool=${pool}`)).items.length;
  const helmTest = async (): Promise<void> =>
    assert.match(await sh(documented('helm test').split('\n')[1] ?? ''), /the proof is valid/);

  async function query(expression: string, url = `http://${PROMETHEUS}`) {
    const words = ['curl', '-sS', `${url}/api/v1/query`, '--data-urlencode', `query=${expression}`];
    return JSON.parse(await cluster.run(words)).data.result as { metric: { instance: string }; value: string[] }[];
  }

  async function scaleOnce(): Promise<void> {
    for (const { metadata, spec } of (await json('kubectl -n zkraft get scaledobjects -o json')).items) {
      const [{ name }, trigger] = [spec.scaleTargetRef, spec.triggers[0].metadata];
      const value = metadata.annotations[PAUSE] ?? (await query(trigger.query, trigger.serverAddress))[0]?.value[1];
      if (value === undefined) continue;
      const size = Math.min(spec.maxReplicaCount, Math.max(spec.minReplicaCount, Math.ceil(value / trigger.threshold)));
      if (sizes[name]?.at(-1) === size) continue;
      await kubectl(`scale deployment/${name} --replicas ${size}`);
      sizes[name]?.push(size);
    }
  }

  async function startScaling(): Promise<void> {
    const config = parse(read('docker/monitoring/prometheus-kubernetes.yml'));
    await kubectl(`get secret gateway-tokens -o 'go-template={{index .data "metrics-token" | base64decode}}' > token`);
    config.scrape_configs[0].authorization.credentials_file = at('token');
    config.scrape_configs[0].kubernetes_sd_configs[0].kubeconfig_file = cluster.env.KUBECONFIG;
    writeFileSync(at('prometheus.yml'), stringify({ ...config, global: { scrape_interval: '5s' } }));
    cluster.serve(['prometheus', `--web.listen-address=${PROMETHEUS}`], { cwd: cluster.dir });
    await cluster.until(`curl -fsS http://${PROMETHEUS}/-/ready`);
    let isStopped = false;
    const loop = (async () => {
      for (; !isStopped; await sleep(3_000)) await scaleOnce().catch(console.error);
    })();
    stopScaling = () => {
      isStopped = true;
      return loop;
    };
  }

  before(async () => {
    cluster = await startCluster();
    for (const name of ['docker', 'examples']) symlinkSync(join(PACKAGE_ROOT, name), at(name));
    writeFileSync(at('zkraft'), `#!/bin/sh\nexec ${process.execPath} ${MAIN} "$@"\n`, { mode: 0o755 });
    cluster.env.PATH = `${cluster.dir}:${cluster.env.PATH}`;
  });
  after(async () => {
    await stopScaling();
    await cluster?.close();
  });

  it('two commands lead from an empty cluster to a verified proof', async () => {
    const commands = documented('profiles/trial.yaml');
    assert.equal(commands.split('\n').length, 2);
    assert.match(await sh(commands), /the proof is valid/);
    // All later pods must meet this level, and the command warns of existing ones that do not.
    assert.doesNotMatch(await sh('kubectl label ns zkraft pod-security.kubernetes.io/enforce=restricted 2>&1'), /Warn/);

    const forward = cluster.start('kubectl --namespace zkraft port-forward service/gateway 8080:80');
    await cluster.until('curl -fsS http://127.0.0.1:8080/ready');
    await sh(documented('zkraft login'));
    await forward.kill();
    await sh(`echo ${await secret('api-key')} > api-key; ${documented('> master.key')}`);
    Object.assign(cluster.env, {
      ZKRAFT_URL: 'http://gateway.zkraft',
      ZKRAFT_ALLOW_PLAINTEXT: 'true',
      ZKRAFT_API_KEY: await secret('api-key'),
    });
  });

  it('a follower runs its mapping, reaches the root and serves its lag', async () => {
    const event = { block: 1, signature: 'Added(uint256)', words: [11n], root: 11n };
    const simulation = pathToFileURL(join(PACKAGE_ROOT, 'dist/bench/trees/simulated-chain.js'));
    const chain = `import { serveNode, simulatedNode } from '${simulation}';
      await serveNode(simulatedNode(${inspect({ head: 20, events: [event] }, { depth: 4 })}), '${SANDBOX_ADDRESS}', 8545);`;
    cluster.serve([process.execPath, '--input-type=module', '--eval', chain]);
    await sh(`zkraft trees create pool --kind lean
      KEY=$ZKRAFT_API_KEY ETH_RPC_URL=http://${SANDBOX_ADDRESS}:8545; ${documented('follower-pool')}`);
    const map = 'map: ({ args }) => [{ leaf: args.leaf }]';
    writeFileSync(
      at('pool.mjs'),
      `export default { events: ['Added(uint256 leaf)'], root: { call: 'root()' }, ${map} };`,
    );
    setValues({ ...TRIAL, followers: { pool: { secret: 'follower-pool', flags: [`--address=${CONTRACT}`] } } });
    await sh(`${UPGRADE} --set-file followers.pool.mapping=pool.mjs`);
    await cluster.until("kubectl -n zkraft logs deployment/follower-pool | grep 'caught up.*1 leaf'");
    await cluster.until(`curl -fsS http://followers.zkraft:9464/metrics | grep 'lag_blocks{tree="pool"} 0'`);
    setValues(TRIAL);
    await sh(`${UPGRADE}; kubectl -n zkraft wait --for=delete pod --selector zkraft.dev/follower`);
  });

  it('an invalid value or a wrong master key fails an upgrade by name, and changes no pod', async () => {
    const pods = () => kubectl('get pods --selector app.kubernetes.io/component!=prepare -o jsonpath={..metadata.uid}');
    const earlier = await pods();
    setValues({ ...TRIAL, pools: { cpu: { settings: { worker: { task_timeout: 'soon' } } } } });
    assert.match(await failure(UPGRADE), /pools\.cpu\.settings: .*worker\.task_timeout/);
    setValues(TRIAL);
    assert.match(await failure(`${UPGRADE} --set restore.from=latest`), /restore\.replaceDatabase must be zkraft/);
    assert.match(await failure(`${UPGRADE} --set s3.bucket=b,s3.secret=aws`), /s3\.secret: the Secret aws is missing/);
    await kubectl('delete secret master-key');
    assert.match(await failure(UPGRADE), /the Secret master-key is missing/);
    await kubectl(`create secret generic master-key --from-literal=key=${'ab'.repeat(32)}`);
    assert.match(await failure(UPGRADE), /the Secret master-key is not that of this database/);
    await sh(`kubectl -n zkraft delete secret master-key; ${documented('--from-file=key=master.key')}`);
    assert.equal(await pods(), earlier);
  });

  it('a job outlasts scaling from 0 to 3 to 0 and back, the loss of the leader and an upgrade', async (t) => {
    await addVolumes(cluster, 'small', 1, 128);
    for (const manifest of [SCALED_OBJECTS, SMALL_CLAIM]) await apply(manifest);
    setValues(AUTOSCALED);
    await sh(UPGRADE);
    await startScaling();
    await cluster.until(async () => (await podsOf('cpu')) + (await podsOf('acme')) === 0);

    await sh(`seq ${ROWS} > leaves.txt; (echo leaf_index,external_hash; seq -f %g,1 0 ${ROWS - 1}) > items.csv
      zkraft trees import members --leaves leaves.txt --kind fixed --depth 20`);
    const job = cluster.start('zkraft submit --tree members --items items.csv --out job', { cwd: cluster.dir });
    const ofJob = "FROM tasks WHERE circuit_id = 'merkle-20'";
    const completed = async (): Promise<number> =>
      Number(await sql(`SELECT count(*) ${ofJob} AND status = 'completed'`));
    const step = async (name: string): Promise<void> => {
      const count = await completed();
      t.diagnostic(`${name}, with ${count} of ${ROWS} rows proved`);
      assert.ok(count < ROWS && !job.hasExited, `the job ended before ${name}\n${job.stderr}`);
    };
    const retries = () =>
      sql(`SELECT e.code, e.message, s.kind IS NOT NULL AS started, count(*) FROM task_history e
        LEFT JOIN task_history s ON (s.task_id, s.kind, s.worker_id) = (e.task_id, 'started', e.worker_id) AND s.log_index < e.log_index
        WHERE e.kind NOT IN ('assigned', 'started', 'completed') GROUP BY 1, 2, 3`);
    const busy = 'max by (instance) (worker_tasks_total{outcome="completed"}) > 0';
    await cluster.until(async () => job.hasExited || (await query(busy)).length === 3);
    await step('three workers were proving');

    const logs = cluster.start('kubectl -n zkraft logs --follow --prefix --tail 1 --selector zkraft.dev/pool=cpu');
    await cluster.until(async () => new Set(logs.stdout.match(/^\[pod\S+/gm)).size === 3);
    await kubectl(`annotate scaledobject worker-cpu ${PAUSE}=0`);
    await cluster.until(async () => (await podsOf('cpu')) === 0);
    await logs.closed;
    // To the leader, an aborted proof looks like a task that was never begun, so ask the workers.
    assert.deepEqual(logs.stdout.match(/.*returning unfinished tasks.*/g), null);
    assert.equal(logs.stdout.match(/"unreported":0,.*"worker stopped"/g)?.length, 3, logs.stdout + logs.stderr);
    await step('no worker was left');
    const paused = await completed();
    await kubectl(`annotate scaledobject worker-cpu ${PAUSE}-`);
    await cluster.until(async () => (await podsOf('cpu')) === 3 && (await completed()) > paused);
    await step('the workers were back');
    // A stopping worker returns the tasks on which it has not begun, or leaves before an assignment reaches it. Any other
    // retry would be lost work.
    assert.match(await retries(), /^((shutting_down\|.*|lease_expired\|.*it left\|f\|\d+)\n?)*$/);

    const leader = (await query('raft_leader == 1'))[0]?.metric.instance;
    await kubectl(`delete pod ${leader}`);
    await step(`the leader ${leader} was deleted`);
    setValues({ ...AUTOSCALED, settings: { server: { task_retention: '800h' } } });
    const upgraded = sh(UPGRADE);
    await cluster.until('kubectl -n zkraft get deployment worker-cpu -o yaml | grep 800h');
    await step('the upgrade began to replace every pod');
    await upgraded;
    assert.match(await kubectl('exec coordinator-1 -- node dist/src/cli/main.js coordinator --print-config'), /800h/);

    assert.equal(await job.waitForExit(1_800_000), 0, job.stderr);
    const results = readFileSync(at('job/results.jsonl'), 'utf8').trim().split('\n');
    assert.equal(new Set(results.map((line) => JSON.stringify(JSON.parse(line).proof.pi_a))).size, ROWS);
    assert.equal(
      await sql(`SELECT count(*), count(*) FILTER (WHERE status = 'completed') ${ofJob}`),
      `${ROWS}|${ROWS}`,
    );
    t.diagnostic(`retries in the whole job: ${(await retries()) || 'none'}`);

    await cluster.until(async () => (await podsOf('cpu')) === 0);
    t.diagnostic(`sizes: ${sizes['worker-cpu']}`);
    assert.match(String(sizes['worker-cpu']), /^0,(\d,)*3,0,(\d,)*3,(\d,)*0$/);
    assert.deepEqual(sizes['worker-acme'], [0]);
    await cluster.until(async () => (await invitations()).map(({ workers }) => workers).join() === '0,0');
  });

  it("a dedicated owner's task starts only that owner's pool", async () => {
    const [{ key }, before] = [await json('zkraft admin keys create --owner acme --json'), sizes['worker-cpu']?.length];
    await sh(`zkraft admin owners set acme --dedicated-workers
      ZKRAFT_API_KEY=${key} zkraft submit --leaves examples/leaves.json --index 1`);
    assert.deepEqual([sizes['worker-acme']?.slice(0, 2), sizes['worker-cpu']?.length], [[0, 1], before]);
  });

  it('a worker outside the cluster joins through the Services of the coordinators', async () => {
    await stopScaling();
    const ports = await kubectl('get service --selector app.kubernetes.io/component=external -o jsonpath={..nodePort}');
    const addresses = ports.split(' ').map((port) => `${SANDBOX_ADDRESS}:${port}`);
    await sh(`zkraft admin workers invite --addresses ${addresses} --out join-token`);
    const worker = cluster.start('exec zkraft worker --join-file join-token --threads 1', { cwd: cluster.dir });
    await sh('zkraft submit --leaves examples/leaves.json --index 2');
    await worker.kill();
    assert.equal(await podsOf('cpu'), 0);
  });

  it('a backup removes the oldest one from a full volume', async () => {
    const backups = async (): Promise<string[]> => (await sh('ls volumes/small-0 | grep ^2')).split('\n');
    for (const _ of [1, 2]) await sh(documented('backup-now'));
    const [, second] = await backups();
    assert.match(await failure('cat /dev/zero > volumes/small-0/filler'), /No space left/);
    await sh('truncate --size -1M volumes/small-0/filler');
    assert.match(await sh(documented('backup-now')), /removed a backup.*space[\s\S]*backup complete/);
    const left = await backups();
    assert.deepEqual([left.length, left[0]], [2, second]);
  });

  it('an uninstallation keeps the master key, and a new release with another database restores the backup', async () => {
    const path = () => json('zkraft trees path members --index 7 --json').then(({ siblings }) => siblings);
    const [pathBefore, invitedBefore] = [await path(), await invitations()];
    await sh('helm uninstall zkraft --namespace zkraft --wait');
    assert.equal(await secret('master-key'), readFileSync(at('master.key'), 'utf8'));
    await sh(`kubectl delete namespace zkraft; kubectl patch pv small-0 --patch '{"spec":{"claimRef":null}}'
      zkraft admin certs init --dir db; zkraft admin certs issue db --hosts db.default --dir db
      kubectl create secret generic db --from-file=db/db.crt --from-file=db/db.key`);
    await apply(DATABASE);
    await sh(`kubectl expose pod db --port 5432; kubectl wait pod/db --for condition=Ready --timeout 5m
      echo 'postgres://zkraft:pw@db.default/zkraft?sslrootcert=ca.crt' > database-url
      ${documented('create namespace').split('\n').slice(0, 2).join('\n')} --from-file=db/ca.crt`);
    await apply(SMALL_CLAIM);
    setValues({ ...TRIAL, database: { secret: 'database' }, backup: { existingClaim: 'small' } });

    assert.match(await failure(documented('restore.from')), /the Secret master-key is missing/);
    await sh(documented('--from-file=key=master.key'));
    assert.match(await sh(`exec 2>&1; ${documented('restore.from')}`), /restore complete/);
    await helmTest();
    assert.deepEqual(await path(), pathBefore);
    assert.equal(pathBefore.length, 20);
    const count = "SELECT count(*) FROM tasks WHERE circuit_id = 'merkle-20' AND status = 'completed'";
    assert.equal(await sh(`kubectl exec db -- psql -U zkraft -At -c "${count}"`), String(ROWS));
    const [invited, ...others] = await invitations();
    assert.deepEqual([invited?.pool, invited?.workers, others], ['cpu', 1, []]);
    assert.ok(invitedBefore.every(({ id }) => id !== invited?.id));
    assert.match(await sh(documented('backup-now')), /backup complete/);
  });

  it('the master key can be rotated', async () => {
    writeFileSync(at('master.key'), `${'cd'.repeat(32)}\n${readFileSync(at('master.key'), 'utf8')}`);
    assert.match(await sh(documented('encryption rotate')), /data keys rewrapped: [1-9]/);
  });

  it('a pool whose invitation is cancelled gets a new one', async () => {
    await sh(`zkraft admin workers uninvite ${(await invitations())[0]?.id}`);
    await helmTest();
  });

  it('a pool grows beyond the places of its earlier invitation, and its running pod stays', async () => {
    const first = await kubectl('get pods --selector zkraft.dev/pool=cpu --output name');
    await sh(`${UPGRADE} --set pools.cpu.replicas=4`);
    await kubectl(`wait ${first} --for condition=Ready --timeout 0`);
    assert.equal(await podsOf('cpu'), 4);
  });

  it('the CAs can be replaced, and the pool joins again', async () => {
    const ca = () => kubectl('exec coordinator-1 -- cat /etc/zkraft/keys/raft-ca.crt /etc/zkraft/keys/worker-ca.crt');
    const earlier = (await ca()).split(/(?=-----BEGIN)/);
    await sh(documented('delete secret certificate-authorities'));
    const later = await ca();
    assert.deepEqual(
      earlier.map((pem) => later.includes(pem.trim())),
      [false, false],
    );
    await helmTest();
  });

  it('the network recovers from the loss of two coordinators', async () => {
    await sh(documented('recover.from'));
    await helmTest();
    const peers = await kubectl('exec coordinator-1 -- node dist/src/cli/main.js admin raft list-peers');
    assert.equal(peers.match(/^coordinator-\d .*voter/gim)?.length, 3, peers);
  });
});
