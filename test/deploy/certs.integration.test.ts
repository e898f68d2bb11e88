import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { connect, createServer, type TLSSocket } from 'node:tls';
import {
  type CertificatePair,
  constrainCa,
  createCa,
  hostsOutside,
  issueCertificate,
} from '../../src/common/x509/index.ts';
import { caFiles, ensureCertificate, filesOf, GATEWAY_DAYS } from '../../src/deploy/certs.ts';
import { ensureCertificates } from '../../src/dev/cluster/certificates.ts';
import { createTestCa as opensslCa, WITHOUT_OPENSSL } from '../support/certificates.ts';
import { fc } from '../support/fast-check.ts';
import { listen } from '../support/listen.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('certs');

const NOW = new Date();
const HOSTS = ['localhost', '127.0.0.1', '::1', 'fe80::a:b', '2001:db8::', '*.example.org', 'c1.example.org'];
const DAY_MS = 86_400_000;
const rootCa = await createCa('test authority', { now: NOW, days: 10 });
const issue = (name: string, hosts: readonly string[] = HOSTS, days = 5): Promise<CertificatePair> =>
  issueCertificate(rootCa, name, hosts, { now: NOW, days });

describe('issued certificate', () => {
  it('an issued certificate has the requested subject, hosts, issuer and validity period', async () => {
    const [ca, node] = [new X509Certificate(rootCa.cert), new X509Certificate((await issue('node-1')).cert)];
    assert.deepEqual([ca.ca, node.ca], [true, false]);
    assert.equal(node.subject, 'OU=zkraft-server\nCN=node-1');
    assert.equal(node.issuer, 'CN=test authority');
    assert.ok(node.checkIssued(ca));
    assert.ok(node.verify(ca.publicKey) && ca.verify(ca.publicKey) && !ca.verify(node.publicKey));
    for (const host of ['localhost', 'c1.example.org', 'any.example.org']) assert.ok(node.checkHost(host), host);
    for (const ip of ['127.0.0.1', '::1', 'fe80::a:b', '2001:db8::']) assert.ok(node.checkIP(ip), ip);
    assert.equal(node.checkHost('elsewhere.example.com'), undefined);
    assert.equal(node.checkIP('127.0.0.2'), undefined);
    assert.deepEqual(node.keyUsage, ['1.3.6.1.5.5.7.3.1', '1.3.6.1.5.5.7.3.2']);
    const second = Math.floor(NOW.getTime() / 1_000) * 1_000;
    assert.equal(Date.parse(node.validTo), second + 5 * DAY_MS);
    assert.equal(
      Date.parse(node.validFrom),
      second - 3_600_000,
      'validFrom must be an hour in the past to allow for clock skew',
    );
    assert.equal(Date.parse(ca.validTo), second + 10 * DAY_MS);
  });

  it('an issued certificate expires no later than its CA', async () => {
    const [ca, node] = [
      new X509Certificate(rootCa.cert),
      new X509Certificate((await issue('node-1', HOSTS, 3_000)).cert),
    ];
    assert.equal(node.validTo, ca.validTo);
  });

  it('an issued certificate has a unique key and a unique positive serial number', async () => {
    const all = [await issue('node-1'), await issue('node-1'), rootCa].map(({ cert }) => new X509Certificate(cert));
    assert.equal(new Set(all.map(({ serialNumber }) => serialNumber)).size, 3);
    assert.equal(new Set(all.map(({ publicKey }) => publicKey.export({ type: 'spki', format: 'pem' }))).size, 3);
    for (const { serialNumber } of all) assert.match(serialNumber, /^[0-9A-F]{16,40}$/);
  });

  it('issueCertificate encodes arbitrary valid names, addresses and validity periods', async () => {
    const name = fc.stringMatching(/^[A-Za-z0-9][A-Za-z0-9_-]{0,30}$/);
    const given = fc.record({
      name,
      v4: fc.ipV4(),
      v6: fc.ipV6(),
      host: fc.domain(),
      years: fc.integer({ min: 1, max: 99 }),
    });
    await fc.assert(
      fc.asyncProperty(given, async ({ name, v4, v6, host, years }) => {
        const long = await createCa(name, { now: NOW, days: years * 365 });
        const pair = await issueCertificate(long, name, [v4, v6, host], { now: NOW, days: years * 365 });
        const read = new X509Certificate(pair.cert);
        assert.equal(read.subject, `OU=zkraft-server\nCN=${name}`);
        assert.ok(
          read.checkIP(v4) && read.checkIP(v6) && read.checkHost(host),
          `${v4} ${v6} ${host}: ${read.subjectAltName}`,
        );
        assert.ok(read.verify(new X509Certificate(long.cert).publicKey));
        assert.equal(read.validTo, new X509Certificate(long.cert).validTo);
        assert.equal(Date.parse(read.validTo), Math.floor(NOW.getTime() / 1_000) * 1_000 + years * 365 * DAY_MS);
      }),
      { numRuns: 20 },
    );
  });

  it('issued certificates authenticate both sides of a mutual TLS connection', async () => {
    const [server, client] = [await issue('server'), await issue('client')];
    const listener = createServer({ ...server, ca: rootCa.cert, requestCert: true, rejectUnauthorized: true });
    const { port } = await listen(listener);
    const seen = once(listener, 'secureConnection') as Promise<[TLSSocket]>;
    const socket = connect({ host: '127.0.0.1', port, servername: 'localhost', ...client, ca: rootCa.cert });
    await once(socket, 'secureConnect');
    const [accepted] = await seen;
    assert.deepEqual([socket.authorized, socket.getPeerCertificate().subject.CN], [true, 'server']);
    assert.deepEqual([accepted.authorized, accepted.getPeerCertificate().subject.CN], [true, 'client']);
    socket.destroy();
    accepted.destroy();
    // The server rejects a client certificate from an untrusted CA, even if that CA has the same name as the trusted
    // CA.
    const other = await createCa('test authority', { now: NOW, days: 1 });
    const untrusted = await issueCertificate(other, 'client', [], { now: NOW, days: 1 });
    const untrustedSocket = connect({
      host: '127.0.0.1',
      port,
      servername: 'localhost',
      ...untrusted,
      ca: rootCa.cert,
    });
    let untrustedConnections = 0;
    listener.on('secureConnection', () => {
      untrustedConnections += 1;
    });
    const messages: string[] = [];
    untrustedSocket.on('error', (error) => messages.push(error.message)).resume();
    await once(untrustedSocket, 'close');
    assert.equal(untrustedConnections, 0, messages.join());
    untrustedSocket.destroy();
    listener.close();
  });

  it('an issued certificate passes strict OpenSSL verification with expiry dates before and after 2050', {
    skip: WITHOUT_OPENSSL,
  }, async () => {
    for (const days of [1, 30 * 365, 36_500]) {
      const ca = await createCa('test authority', { now: NOW, days });
      const node = await issueCertificate(ca, 'node-1', HOSTS, { now: NOW, days });
      assert.match(verify(ca.cert, node.cert), /OK/);
      const text = execFileSync('openssl', ['x509', '-noout', '-text'], { input: node.cert, encoding: 'utf8' });
      assert.match(text, /Digital Signature/);
      assert.match(text, /IP Address:2001:DB8:0:0:0:0:0:0/);
      assert.match(
        execFileSync('openssl', ['ec', '-noout', '-text'], { input: node.key, encoding: 'utf8', stdio: 'pipe' }),
        /P-256/,
      );
    }
    const other = await createCa('test authority', { now: NOW, days: 1 });
    const { cert } = await issue('x');
    assert.throws(() => verify(other.cert, cert), 'verification against another CA must fail');
  });

  it('an issued certificate can be signed by a CA that OpenSSL created', { skip: WITHOUT_OPENSSL }, async () => {
    const foreign = opensslCa(dir, 'foreign authority');
    const ca = { cert: readFileSync(foreign.cert, 'utf8'), key: readFileSync(foreign.key, 'utf8') };
    const node = await issueCertificate(ca, 'node-1', HOSTS, { now: new Date(), days: 1 });
    // Omit -x509_strict, because it requires a key usage extension that this CA certificate lacks.
    assert.match(verify(ca.cert, node.cert, []), /OK/);
    assert.ok(new X509Certificate(node.cert).checkIssued(new X509Certificate(ca.cert)));
  });
});

describe('certificate creation', () => {
  const usage = (message: RegExp) => ({ code: 'usage', message });

  it('certificate creation rejects invalid names, hosts and validity periods', async () => {
    for (const name of ['', 'a b', '../ca', '-a', 'a'.repeat(65), 'ä', 'a/b', '.a', 'a.']) {
      await assert.rejects(() => issue(name), usage(/letters, digits, dots/), name);
    }
    for (const host of [
      '',
      'a b',
      '-a.example',
      'a..b',
      '1.2.3',
      '256.1.1.1',
      '*',
      '*.org',
      'a.*.b',
      `${'a'.repeat(64)}.org`,
    ]) {
      await assert.rejects(() => issue('node-1', [host]), usage(/not a DNS name or an IP address/), host);
    }
    await assert.rejects(
      () =>
        issue(
          'node-1',
          Array.from({ length: 65 }, (_, i) => `h${i}`),
        ),
      usage(/at most 64 hosts/),
    );
    for (const days of [0, -1, 1.5, 36_501, Number.NaN]) {
      await assert.rejects(() => issue('node-1', [], days), usage(/integer from 1 to 36500/), `${days}`);
    }
    await assert.rejects(() => createCa('', { now: NOW, days: 1 }), usage(/1 to 64 printable/));
    await assert.rejects(() => createCa('a\nb', { now: NOW, days: 1 }), usage(/1 to 64 printable/));
  });

  it('issueCertificate rejects an issuer that is not a CA, has the wrong key, is malformed or has expired', async () => {
    const invalid = (message: RegExp) => ({ code: 'config_invalid', message });
    const issueFrom = (pair: CertificatePair, now = NOW) => issueCertificate(pair, 'node-1', [], { now, days: 1 });
    const other = await createCa('other', { now: NOW, days: 1 });
    await assert.rejects(issueFrom(await issue('node-2')), invalid(/not a CA certificate/));
    await assert.rejects(() => issueFrom({ cert: other.cert, key: rootCa.key }), invalid(/does not match/));
    await assert.rejects(() => issueFrom({ cert: 'x', key: rootCa.key }), invalid(/must consist of a PEM certificate/));
    await assert.rejects(
      () => issueFrom(rootCa, new Date(NOW.getTime() + 11 * DAY_MS)),
      invalid(/expired on .*--force/),
    );
  });

  it('issueCertificate rejects a CA with an RSA key', { skip: WITHOUT_OPENSSL }, async () => {
    const [cert, key] = [join(dir, 'rsa.crt'), join(dir, 'rsa.key')];
    const args = [
      'req',
      '-x509',
      '-newkey',
      'rsa:2048',
      '-nodes',
      '-keyout',
      key,
      '-out',
      cert,
      '-days',
      '2',
      '-subj',
      '/CN=rsa',
    ];
    execFileSync('openssl', args, { stdio: 'pipe' });
    const pair = { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') };
    await assert.rejects(() => issueCertificate(pair, 'a', [], { now: NOW, days: 1 }), {
      message: /not an ECDSA P-256 key/,
    });
  });
});

it("an internal certificate lasts as long as its CA, and a gateway's is renewed in its last 60 days", async () => {
  const plan = [{ name: 'coordinator-1', kind: 'coordinator' as const, certificates: ['raft', 'grpc'] as const }];
  const certs = join(dir, 'certs', 'raft');
  const filesAfter = async (days: number): Promise<string[]> => {
    const now = new Date(NOW.getTime() + days * DAY_MS);
    await ensureCertificates(dir, plan, now);
    await ensureCertificate(
      caFiles(certs),
      filesOf(certs, 'host'),
      'host',
      ['localhost'],
      { now },
      'server',
      GATEWAY_DAYS,
    );
    return ['ca', 'coordinator-1', 'host'].map((name) => readFileSync(join(certs, `${name}.crt`), 'utf8'));
  };
  const [ca = '', internal = '', gateway] = await filesAfter(0);
  assert.equal(new X509Certificate(internal).validTo, new X509Certificate(ca).validTo);
  assert.deepEqual(await filesAfter(GATEWAY_DAYS - 65), [ca, internal, gateway]);
  const later = await filesAfter(GATEWAY_DAYS - 55);
  assert.notEqual(later.pop(), gateway);
  assert.deepEqual(later, [ca, internal]);
});

it("a local cluster's worker certificate is not valid for a server", { skip: WITHOUT_OPENSSL }, async () => {
  await ensureCertificates(dir, [{ name: 'worker-1', kind: 'worker', certificates: ['grpc'] }], NOW);
  const read = (name: string): string => readFileSync(join(dir, 'certs', 'grpc', name), 'utf8');
  assert.throws(() => verify(read('ca.crt'), read('worker-1.crt')), /certificate purpose/);
});

it('a constrained CA certifies only its hosts, whichever kinds of name they have', {
  skip: WITHOUT_OPENSSL,
}, async () => {
  const others = ['bank.example', 'xa.example', 'localhost', '10.0.0.2', 'fd00::2'];
  // An attacker can also present the CA's certificate without constraints.
  writeFileSync(join(dir, 'unconstrained.crt'), rootCa.cert);
  for (const host of ['a.example', '10.0.0.1', 'fd00:0::1']) {
    const ca = await constrainCa(rootCa, [host], NOW);
    assert.match(verify(ca, (await issue(host.replaceAll(':', '-'), [host])).cert), /OK/);
    assert.deepEqual(await hostsOutside(ca, [host, ...others]), others);
    for (const other of others) {
      const { cert } = await issue('other', [other]);
      assert.throws(() => verify(ca, cert, ['-untrusted', 'unconstrained.crt']), /subtree violation/, other);
    }
  }
});

function verify(ca: string, cert: string, strictFlags = ['-x509_strict']): string {
  writeFileSync(join(dir, 'verify-ca.crt'), ca);
  writeFileSync(join(dir, 'verify.crt'), cert);
  const args = ['verify', ...strictFlags, '-purpose', 'sslserver', '-CAfile', 'verify-ca.crt', 'verify.crt'];
  return execFileSync('openssl', args, { cwd: dir, encoding: 'utf8', stdio: 'pipe' });
}
