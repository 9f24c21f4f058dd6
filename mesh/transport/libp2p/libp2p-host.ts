import { isIP } from 'node:net'
import { privateKeyFromProtobuf } from '@libp2p/crypto/keys'
import { gossipsub, type GossipSub } from '@libp2p/gossipsub'
import { identify, type Identify } from '@libp2p/identify'
import type {
  ComponentLogger,
  ConnectionEncrypter,
  Libp2p,
  Logger,
  MultiaddrConnection,
  StreamMuxer,
  StreamMuxerFactory,
  Transport,
  Upgrader,
} from '@libp2p/interface'
import { ping, type Ping } from '@libp2p/ping'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import type { HostPort } from '../../base/host-port.ts'
import type { DetourTicket, SocketFactory } from '../detours.ts'
import { hostsByFamily } from '../local-address.ts'
import { ReadTimeouts } from './read-timeout.ts'
import { SecureMessageStream } from './secure-message-stream.ts'

/** Separates our identify and ping protocols from those of the public libp2p network. */
const protocolPrefix = 'mesh'
/** The length of the random id that precedes every published message. */
export const messageIdBytes = 16
/** The size limit of a published message, without its id. */
export const maxPublishedBytes = 512 * 1024
/**
 * The timeout that libp2p itself applies to dials and handshakes. It is fixed, so it must allow for
 * an overload. A dial and `InboundGuard` have shorter timeouts.
 */
const maxHandshakeMs = 120_000
/**
 * Socket options of a TCP dial. The timeout allows for one lost SYN, and no more, because the
 * peer's kernel accepts at once, however busy its process is.
 */
const dialOpts = { noDelay: true, timeout: 2000 }

/** A libp2p node with the services that the mesh uses. */
export type Libp2pHost = Libp2p<{ identify: Identify; ping: Ping; pubsub: GossipSub }>

export interface Libp2pHostOptions {
  readonly libp2pPrivateKey: Uint8Array
  readonly listen: HostPort
  readonly clock: Clock
  readonly encrypter: ConnectionEncrypter
  readonly topics: readonly string[]
  /** Called for each new TCP connection, before any data. Returning false rejects it. */
  readonly onInbound: (connection: MultiaddrConnection) => boolean
  /** Returns how to make the next dial of a peer. */
  readonly takeDial?: (peerId: string) => PendingDial | undefined
}

/** A dial that is starting. */
export interface PendingDial {
  /** The relay to dial in place of the peer's address, or null for a direct dial. */
  readonly ticket: DetourTicket | null
  readonly createSocket: SocketFactory | undefined
  /** Whether the dial's TCP connection is established. */
  isConnected: boolean
}

/** Creates a libp2p node with TCP, the cluster's TLS, yamux and gossipsub. It is not started. */
export function createHost(options: Libp2pHostOptions): Promise<Libp2pHost> {
  const { host, port } = options.listen
  return createLibp2p({
    start: false,
    privateKey: privateKeyFromProtobuf(options.libp2pPrivateKey),
    addresses: { listen: hostsByFamily(host).map((each) => tcpMultiaddr({ host: each, port })) },
    logger: silentLogger,

    transports: [(components) => withDetours(tcp({ dialOpts })(components), options)],
    connectionEncrypters: [() => options.encrypter],
    streamMuxers: [() => withReadTimeouts(yamux({ enableKeepAlive: false })(), options.clock)],

    connectionManager: {
      maxConnections: 2000,
      // libp2p counts per address, but a whole cluster may be behind one NAT or on one machine.
      inboundConnectionThreshold: Infinity,
      maxIncomingPendingConnections: 1000,
      dialTimeout: maxHandshakeMs,
      addressDialTimeout: maxHandshakeMs,
      inboundUpgradeTimeout: maxHandshakeMs,
      inboundStreamProtocolNegotiationTimeout: 20_000,
      // Gossipsub opens streams sequentially, so a dead peer delays all others by this long.
      outboundStreamProtocolNegotiationTimeout: 2000,
    },
    // The monitor would treat a slow peer as dead. `ReadTimeouts` replaces it.
    connectionMonitor: { enabled: false },
    connectionGater: {
      // Members use private and loopback addresses, which libp2p's default may deny.
      denyDialMultiaddr: () => false,
      denyInboundConnection: (connection) => !options.onInbound(connection),
    },

    services: {
      identify: identify({ protocolPrefix }),
      ping: ping({ protocolPrefix }),
      pubsub: gossipsub(gossipOptions(options.topics)),
    },
  })
}

/**
 * Makes each connection of the muxer use `ReadTimeouts`. That replaces the keep-alive of yamux,
 * which pings every connection at a fixed period.
 */
function withReadTimeouts(factory: StreamMuxerFactory, clock: Clock): StreamMuxerFactory {
  const timeouts = new ReadTimeouts(clock)
  const create = factory.createStreamMuxer.bind(factory)
  factory.createStreamMuxer = (connection) => {
    assert(connection instanceof SecureMessageStream, 'every connection has the TLS of the cluster')
    const muxer = create(connection) as StreamMuxer & { ping(): Promise<number> }
    // A ping fails only on a connection that is closing.
    const sendPing = (): void => void muxer.ping().catch(() => {})
    timeouts.add(connection.socket, sendPing)
    // Yamux sizes its windows by the round-trip time.
    queueMicrotask(sendPing)
    return muxer
  }
  return factory
}

/** Lets a dial go to a relay instead. libp2p still knows the peer only by its own address. */
function withDetours(transport: Transport, { takeDial }: Libp2pHostOptions): Transport {
  const dial = transport.dial.bind(transport)
  transport.dial = async (address, options) => {
    const peerId = address.getComponents().find(({ name }) => name === 'p2p')?.value ?? ''
    const pending = takeDial?.(peerId)
    if (pending === undefined) return dial(address, options)
    const { ticket, createSocket } = pending
    const upgradeOutbound: Upgrader['upgradeOutbound'] = (connection, upgradeOptions) => {
      pending.isConnected = true
      if (ticket !== null) connection.send(ticket.preface)
      connection.remoteAddr = address
      return options.upgrader.upgradeOutbound(connection, upgradeOptions as never)
    }
    // The TCP transport calls no other method of the upgrader when it dials.
    const upgrader = { upgradeOutbound } as Upgrader
    const target = ticket === null ? address : multiaddr(tcpMultiaddr(ticket.relay))
    // The TCP transport passes its options on to `net.connect`.
    using handle = createSocket?.(target.getComponents()[0]?.value ?? '')
    return await dial(target, { ...options, upgrader, ...(handle && { handle }) })
  }
  return transport
}

const gossipOptions = (topics: readonly string[]): Parameters<typeof gossipsub>[0] => ({
  allowedTopics: [...topics],
  // A single-node cluster also publishes.
  allowPublishToZeroTopicPeers: true,
  fallbackToFloodsub: false,
  floodPublish: false,
  batchPublish: true,
  doPX: false,
  // Mutual TLS admits only members, and libp2p's signatures would dominate the cost of a message.
  globalSignaturePolicy: 'StrictNoSign',
  msgIdFn: (message) => message.data.subarray(0, messageIdBytes),
  // Peer scoring would penalise members that share an address, for example behind a NAT.
  // No score is in use, so their decay need not wake the process every second.
  scoreParams: { IPColocationFactorWeight: 0, behaviourPenaltyWeight: 0, decayInterval: 60_000 },
  maxInboundDataLength: messageIdBytes + maxPublishedBytes,
  maxOutboundBufferSize: 4 * 1024 * 1024,
})

/** Formats an IP address and port as a libp2p multiaddr. */
export function tcpMultiaddr({ host, port }: HostPort): string {
  return `/${isIP(host) === 6 ? 'ip6' : 'ip4'}/${host}/tcp/${port}`
}

const silent: Logger = Object.assign(() => {}, {
  enabled: false,
  error: () => {},
  trace: () => {},
  newScope: () => silent,
})

/**
 * Disables libp2p's own log, which reports every stream event and treats every failed dial as an
 * error. The transport logs what an operator needs.
 */
export const silentLogger: ComponentLogger = { forComponent: () => silent }
