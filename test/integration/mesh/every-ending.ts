/**
 * A program of its own, since what goes wrong here ends the process: connections that libp2p, its
 * listener, the TLS above them or Node end in every way, at every moment of the handshake and after.
 */
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import type { MessageStream, MultiaddrConnection, Upgrader } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import { multiaddr } from '@multiformats/multiaddr'
import { ClusterTls } from '../../../mesh/transport/libp2p/cluster-tls.ts'
import { silentLogger } from '../../../mesh/transport/libp2p/libp2p-host.ts'
import { systemClock } from '../../../src/runtime/system-clock.ts'
import { TestCluster } from '../../mesh/identity/test-cluster.ts'

type Raw = MultiaddrConnection & { readonly socket: Socket }

interface Ended {
  readonly raw: Raw
  readonly handshake: AbortController
  /** Once the handshake is done. */
  secured: MessageStream | null
}

const reason = new Error('ended')
const quietly = (closing: Promise<void> | undefined): void => void closing?.catch(() => {})

const endings: readonly ((ended: Ended) => void)[] = [
  ({ raw }) => raw.abort(reason),
  ({ raw }) => quietly(raw.close()),
  ({ raw }) => {
    quietly(raw.close())
    raw.abort(reason)
  },
  ({ handshake }) => handshake.abort(),
  ({ raw }) => raw.socket.destroy(),
  ({ raw }) => raw.socket.destroy(reason),
  ({ raw }) => raw.socket.resetAndDestroy(),
  ({ raw }) => raw.socket.end(),
  ({ raw }) => raw.socket.destroySoon(),
  ({ secured }) => secured?.abort(reason),
  ({ secured }) => quietly(secured?.close()),
  ({ secured, raw }) => {
    secured?.abort(reason)
    raw.abort(reason)
    raw.socket.resetAndDestroy()
  },
]

/** A number of turns of the event loop; `secured` and `heard` come from inside a call of OpenSSL's. */
const moments = ['before', ...Array(12).keys(), 'secured', 'heard'] as const

interface Plan {
  readonly moment: (typeof moments)[number]
  readonly end: (ended: Ended) => void
}

const cluster = new TestCluster()
const sides = ['inbound', 'outbound'] as const
const plans = new Map<(typeof sides)[number], Plan[]>()

async function secure(raw: Raw, side: (typeof sides)[number]): Promise<void> {
  const ended: Ended = { raw, handshake: new AbortController(), secured: null }
  const plan = plans.get(side)?.pop()
  const isNow = (moment: Plan['moment']): void => {
    if (plan?.moment === moment) plan.end(ended)
  }
  isNow('before')
  const { signal } = ended.handshake
  const tls = encrypters[side]
  const securing =
    side === 'inbound' ? tls.secureInbound(raw, { signal }) : tls.secureOutbound(raw, { signal })
  const talking = securing.then(({ connection }) => {
    ended.secured = connection
    connection.addEventListener('message', () => isNow('heard'), { once: true })
    isNow('secured')
    connection.send(new Uint8Array(200_000))
  })
  talking.catch(() => {})
  for (let turn = 0; turn < moments.length; turn++) {
    isNow(turn)
    await nextTurn()
  }
  await sleep(50)
  // What it did may have come too early or too late to end anything.
  raw.abort(reason)
}

const encrypterOf = async (): Promise<ClusterTls> => {
  const member = await cluster.member()
  const options = { identity: () => member, isMember: () => true, clock: systemClock }
  return new ClusterTls({ ...options, onRefused: () => {} })
}
const encrypters = { inbound: await encrypterOf(), outbound: await encrypterOf() }

const upgrader = {
  upgradeInbound: (raw: Raw) => secure(raw, 'inbound'),
  upgradeOutbound: (raw: Raw) => secure(raw, 'outbound').then(() => raw),
} as unknown as Upgrader

const transport = tcp()({ logger: silentLogger })
const listener = transport.createListener({ upgrader })
await listener.listen(multiaddr('/ip4/127.0.0.1/tcp/0'))
const [address] = listener.getAddrs()
if (address === undefined) throw new Error('it does not listen')

/** False when it was reset before anybody could be told of it. */
async function dial(): Promise<boolean> {
  const options = { upgrader, signal: AbortSignal.timeout(10_000) }
  const raw = (await transport.dial(address as never, options).catch(() => null)) as Raw | null
  if (raw === null) return false
  const { socket } = raw
  if (!socket.closed) await once(socket, 'close', { signal: AbortSignal.timeout(10_000) })
  return true
}

let count = 0
for (const side of sides) {
  const planned = moments.flatMap((moment) => endings.map((end) => ({ moment, end })))
  plans.set(side, planned)
  while (planned.length > 0) {
    const dialled = await Promise.all(Array.from({ length: 13 }, dial))
    count += dialled.filter(Boolean).length
  }
}
await listener.close()
console.log(`${count} connections ended`)
