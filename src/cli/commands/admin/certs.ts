/** `zkraft admin certs`: creates a development certificate authority (CA) and issues node certificates. */
import type { Argv } from 'yargs';
import { ZkraftError } from '../../../common/index.ts';
import { commandGroup, defineCommand } from '../../command.ts';
import { JSON_OPTION } from '../../options.ts';

interface Args {
  readonly dir: string;
  readonly days: string;
  readonly force: boolean;
  readonly json: boolean;
}

const text = (describe: string, byDefault: string) =>
  ({ type: 'string', requiresArg: true, describe, default: byDefault }) as const;

const common = <T>(yargs: Argv<T>, days: string) =>
  yargs
    .option('dir', text('Directory for the CA and its certificates', 'certs'))
    .option('days', text('Validity of the certificate, in days', days))
    .option('force', { type: 'boolean', default: false, describe: 'Overwrite existing files' })
    .option('json', JSON_OPTION);

const init = defineCommand(
  'init',
  'Create a certificate authority (ca.crt and ca.key)',
  (yargs) =>
    common(yargs, '3650')
      .option('name', text('Common name of the CA certificate', 'zkraft development authority'))
      .example('$0 admin certs init --dir certs', 'Create the CA (once per cluster)'),
  async (argv, { terminal }) => {
    const { writeCa } = await import('../../../dev/certs/index.ts');
    const files = await writeCa(argv.name, writeOptions(argv));
    terminal.result({ success: true, name: argv.name, cert_file: files.certFile, key_file: files.keyFile }, [
      `${files.certFile} is the CA certificate. Copy it to every node.`,
      `${files.keyFile} is the CA private key. Keep it secret: it can issue certificates for any node.`,
      `Next: zkraft admin certs issue NODE --dir ${argv.dir}`,
    ]);
  },
);

const issue = defineCommand(
  'issue <name>',
  'Issue a node certificate for client and server use (NAME.crt and NAME.key)',
  (yargs) =>
    common(yargs, '365')
      .positional('name', {
        type: 'string',
        demandOption: true,
        describe: 'Name to put in the certificate, such as the Raft node ID or worker ID',
      })
      .option('hosts', text('Comma-separated host names and IP addresses of the node', 'localhost,127.0.0.1,::1'))
      .example(
        '$0 admin certs issue coordinator-1 --hosts c1.example.org,10.0.0.5',
        'Issue a certificate for a coordinator',
      ),
  async (argv, { terminal }) => {
    const { caFiles, writeCertificate } = await import('../../../dev/certs/index.ts');
    const hosts = argv.hosts.split(',').map((host) => host.trim());
    const files = await writeCertificate(argv.name, hosts, writeOptions(argv));
    const caFile = caFiles(argv.dir).certFile;
    const result = { success: true, name: argv.name, hosts, ca_file: caFile };
    terminal.result({ ...result, cert_file: files.certFile, key_file: files.keyFile }, [
      `Issued ${files.certFile} and ${files.keyFile} for ${argv.name} (${hosts.join(', ')}).`,
      `Copy both files and ${caFile} to that node.`,
    ]);
  },
);

export const certs = commandGroup(
  'certs <action>',
  'Create a CA and TLS certificates by hand; cluster init does this for a cluster',
  [init, issue],
  ['$0 admin certs issue coordinator-1', 'Issue a certificate (after zkraft admin certs init)'],
);

function writeOptions({ dir, days, force }: Args): { dir: string; days: number; force: boolean; now: Date } {
  if (!/^\d{1,6}$/.test(days)) {
    throw new ZkraftError('usage', `--days must be a positive integer, got ${days}`, { field: 'days' });
  }
  return { dir, days: Number(days), force, now: new Date() };
}
