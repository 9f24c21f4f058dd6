/**
 * Closes TLS connections over libp2p's TCP transport in every way, at every stage of the handshake
 * and after it. `cluster-tls.test.ts` runs it as a separate program, because a failure is a
 * segmentation fault.
 */
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { setImmediate as nextIteration, setTimeout as sleep } from 'node:timers/promises'
import type { MessageStream, MultiaddrConnection, Upgrader } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import { multiaddr } from '@multiformats/multiaddr'
import { ClusterTls } from '#mesh/transport/libp2p/cluster-tls.ts'
import { silentLogger } from '#mesh/transport/libp2p/libp2p-host.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'

type Raw = MultiaddrConnection & { readonly socket: Socket }

interface Target {
  readonly raw: Raw
  readonly handshake: AbortController
  /** Set when the handshake completes. */
  secured: MessageStream | null
}

const reason = new Error('ended')
const ignoreFailure = (closing: Promise<void> | undefined): void => void closing?.catch(() => {})

const closers: readonly ((target: Target) => void)[] = [
  ({ raw }) => raw.abort(reason),
  ({ raw }) => ignoreFailure(raw.close()),
  ({ raw }) => {
    ignoreFailure(raw.close())
    raw.abort(reason)
  },
  ({ handshake }) => handshake.abort(),
  ({ raw }) => raw.socket.destroy(),
  ({ raw }) => raw.socket.destroy(reason),
  ({ raw }) => raw.socket.resetAndDestroy(),
  ({ raw }) => raw.socket.end(),
  ({ raw }) => raw.socket.destroySoon(),
  ({ secured }) => secured?.abort(reason),
  ({ secured }) => ignoreFailure(secured?.close()),
  ({ secured, raw }) => {
    secured?.abort(reason)
    raw.abort(reason)
    raw.socket.resetAndDestroy()
  },
]

/**
 * A number counts event loop iterations. `secured` and `received` run inside an OpenSSL callback.
 */
const moments = ['before', ...Array(12).keys(), 'secured', 'received'] as const

interface Plan {
  readonly moment: (typeof moments)[number]
  readonly end: (target: Target) => void
}

const cluster = new TestCluster()
const sides = ['inbound', 'outbound'] as const
const plans = new Map<(typeof sides)[number], Plan[]>()

async function secure(raw: Raw, side: (typeof sides)[number]): Promise<void> {
  const target: Target = { raw, handshake: new AbortController(), secured: null }
  const plan = plans.get(side)?.pop()
  const closeIfAt = (moment: Plan['moment']): void => {
    if (plan?.moment === moment) plan.end(target)
  }
  closeIfAt('before')
  const { signal } = target.handshake
  const tls = encrypters[side]
  const securing =
    side === 'inbound' ? tls.secureInbound(raw, { signal }) : tls.secureOutbound(raw, { signal })
  const sending = securing.then(({ connection }) => {
    target.secured = connection
    connection.addEventListener('message', () => closeIfAt('received'), { once: true })
    closeIfAt('secured')
    connection.send(new Uint8Array(200_000))
  })
  sending.catch(() => {})
  for (let iteration = 0; iteration < moments.length; iteration++) {
    closeIfAt(iteration)
    await nextIteration()
  }
  await sleep(50)
  // The planned close may have had no effect at its stage.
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
if (address === undefined) throw new Error('the listener has no address')

/** Returns false if the connection was reset before the dial returned. */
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
  const planned = moments.flatMap((moment) => closers.map((end) => ({ moment, end })))
  plans.set(side, planned)
  while (planned.length > 0) {
    const dialed = await Promise.all(Array.from({ length: 13 }, dial))
    count += dialed.filter(Boolean).length
  }
}
await listener.close()
console.log(`${count} connections ended`)
