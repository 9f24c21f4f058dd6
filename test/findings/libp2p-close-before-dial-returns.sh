#!/bin/sh
# libp2p 3.6.2 with @libp2p/yamux 8.0.3 and @libp2p/tcp 11.0.30.
#
# Expected: a listener that is added right after `await dialProtocol()` hears that the peer has closed
# the stream, as it would on a socket of Node.
#
# Behaviour: if the peer's handler closes the stream at once, its FIN arrives with the protocol
# negotiation. `remoteCloseWrite` is then emitted before the dial returns, and `status` stays "open".
# Only `remoteWriteStatus` shows the close.
#
# Output seen:
#   closed later: events=remoteCloseWrite status=open remoteWriteStatus=closed
#   closed at once: events=none status=open remoteWriteStatus=closed
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --ignore-scripts --no-audit --no-fund --prefix . "node-linux-$(node -p process.arch)@26.15.1" \
  libp2p@3.6.2 @libp2p/utils@7.4.9 @libp2p/yamux@8.0.3 @libp2p/tcp@11.0.30 @libp2p/plaintext@3.0.26

cat >main.mjs <<'END'
import { setTimeout as sleep } from 'node:timers/promises'
import { plaintext } from '@libp2p/plaintext'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { createLibp2p } from 'libp2p'

const start = (listen) =>
  createLibp2p({ addresses: { listen }, transports: [tcp()], connectionEncrypters: [plaintext()], streamMuxers: [yamux()] })
const server = await start(['/ip4/127.0.0.1/tcp/0'])
const client = await start([])
await server.handle('/later', (stream) => sleep(500).then(() => stream.close()))
await server.handle('/now', (stream) => stream.close())

for (const [name, protocol] of [['later', '/later'], ['at once', '/now']]) {
  const stream = await client.dialProtocol(server.getMultiaddrs(), protocol)
  const events = []
  for (const type of ['remoteCloseWrite', 'close']) stream.addEventListener(type, () => events.push(type))
  await sleep(2000)
  console.log(`closed ${name}: events=${events.join() || 'none'} status=${stream.status} remoteWriteStatus=${stream.remoteWriteStatus}`)
}
process.exit()
END

node_modules/node-linux-*/bin/node main.mjs | tee seen
diff - seen <<'END'
closed later: events=remoteCloseWrite status=open remoteWriteStatus=closed
closed at once: events=none status=open remoteWriteStatus=closed
END
