/** `zkraft admin certs`: creates a development certificate authority (CA) and issues node certificates. */
import type { Argv } from 'yargs';
import { readTextFile, shellPath } from '../../../common/index.ts';
import { defaultRole, hostsOutside, isDnsName, isServerRole, ROLES } from '../../../common/x509/index.ts';
import { type ArgsOf, defineCommand, parentCommand } from '../../framework/command.ts';
import { argument, JSON_OPTION, stringOption, usageError } from '../../framework/options.ts';

const listOf = (hosts: string | undefined) => hosts?.split(',').map((host) => host.trim());

const common = (yargs: Argv<object>, days: string) =>
  yargs
    .option('dir', { ...stringOption('Directory for the CA and its certificates'), default: 'certs' })
    .option('days', stringOption(`Validity in days [default: ${days}]`))
    .option('force', { type: 'boolean', default: false, describe: 'Overwrite existing files' })
    .option('json', JSON_OPTION);

const init = defineCommand(
  'init',
  'Create a certificate authority (ca.crt and ca.key)',
  (yargs) =>
    common(yargs, '3650')
      .option('name', { ...stringOption('Common name of the CA certificate'), default: 'zkraft development authority' })
      .option(
        'hosts',
        stringOption('Comma-separated domains and IP addresses to which ca.crt is limited, if clients will import it'),
      )
      .example('$0 admin certs init --dir certs', 'Create the CA (once per cluster)'),
  async (argv, { terminal }) => {
    const { CA_DAYS, nodeCaFile, writeCa } = await import('../../../deploy/certs.ts');
    const files = await writeCa(argv.name, writeOptions(argv, CA_DAYS), listOf(argv.hosts));
    terminal.result({ success: true, name: argv.name, cert_file: files.certFile, key_file: files.keyFile }, [
      `${nodeCaFile(argv.dir)} is the CA certificate. Copy it to every node.`,
      argv.hosts === undefined
        ? 'It can certify any site, so clients should not import it. For them, create a CA with --hosts.'
        : `${files.certFile} is for clients to import. It permits only ${argv.hosts}, including subdomains.`,
      `${files.keyFile} is the CA private key. Keep it secret: it can issue certificates for any node.`,
      `Next: zkraft admin certs issue NODE --role ROLE --dir ${shellPath(argv.dir)}`,
    ]);
  },
);

const issue = defineCommand(
  'issue <name>',
  'Issue a certificate for one role (NAME.crt and NAME.key)',
  (yargs) =>
    common(yargs, '824 for a server, otherwise 3650; at most that of the CA')
      .positional('name', argument('Name to put in the certificate, such as the Raft node ID or worker ID'))
      .option('role', {
        ...stringOption(
          'Use of the certificate: a Raft peer, zkraft admin raft, another server such as a gateway, or a worker [default: server with --hosts, otherwise worker]',
        ),
        choices: ROLES,
      })
      .option(
        'hosts',
        stringOption(
          'Comma-separated host names and IP addresses of a coordinator or server [default: NAME,localhost,127.0.0.1,::1]',
        ),
      )
      .example(
        '$0 admin certs issue coordinator-1 --role coordinator --hosts c1.example.org,10.0.0.5',
        'Issue a certificate for a coordinator',
      ),
  async (argv, { terminal }) => {
    const { CA_DAYS, caFiles, GATEWAY_DAYS, LOCAL_HOSTS, nodeCaFile, writeCertificate } = await import(
      '../../../deploy/certs.ts'
    );
    const given = listOf(argv.hosts);
    const role = argv.role ?? defaultRole(given ?? []);
    const hosts = given ?? (isServerRole(role) ? [...[argv.name].filter(isDnsName), ...LOCAL_HOSTS] : []);
    const files = await writeCertificate(argv.name, hosts, {
      role,
      ...writeOptions(argv, role === 'server' ? GATEWAY_DAYS : CA_DAYS),
    });
    const caFile = nodeCaFile(argv.dir);
    const clientCaFile = caFiles(argv.dir).certFile;
    const outside = await hostsOutside(readTextFile(clientCaFile), hosts);
    if (outside.length > 0)
      terminal.warn(
        `${clientCaFile} does not permit ${outside.join(', ')}, so clients that trust it will reject this certificate.`,
      );
    const subject = hosts.length > 0 ? `${argv.name} (${hosts.join(', ')})` : argv.name;
    const result = { success: true, name: argv.name, role, hosts, ca_file: caFile };
    terminal.result({ ...result, cert_file: files.certFile, key_file: files.keyFile }, [
      `Issued ${files.certFile} and ${files.keyFile} for ${subject}, with the role ${role}.`,
      `Copy both files and ${caFile} to that node.`,
    ]);
  },
);

export const certs = parentCommand(
  'certs',
  'Create a CA and TLS certificates by hand; cluster init does this for a cluster',
  [init, issue],
  ['$0 admin certs issue gpu-1 --role worker', 'Issue a certificate (after zkraft admin certs init)'],
);

function writeOptions({ dir, days, force }: ArgsOf<typeof common>, defaultDays: number) {
  if (days !== undefined && !/^\d{1,6}$/.test(days)) {
    throw usageError(`--days must be a positive integer, got ${days}`, 'days');
  }
  return { dir, days: Number(days ?? defaultDays), force, now: new Date() };
}
