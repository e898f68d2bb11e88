/**
 * A module preloaded into the cluster's processes. It sends their outgoing gRPC connections, including those of Raft,
 * to the `PartitionProxy` on the port in this module's URL. Each connection starts with the line `SOURCE PORT`.
 */
import net from 'node:net';
import { basename } from 'node:path';

const proxyPort = Number(new URL(import.meta.url).searchParams.get('port'));
const source = basename(process.argv[process.argv.indexOf('--config') + 1] ?? '', '.yaml');
const { connect } = net;

net.connect = ((options: net.TcpNetConnectOpts, onConnect?: () => void) => {
  if (typeof options.port !== 'number') return connect(options, onConnect);
  const socket = connect({ ...options, host: '127.0.0.1', port: proxyPort }, onConnect);
  socket.write(`${source} ${options.port}\n`);
  return socket;
}) as typeof connect;
