import { randomBytes } from 'node:crypto'
import { assert } from '../../base/assert.ts'
import type { NodeId } from '../../base/ids.ts'
import type { DriverDeps } from '../../base/log.ts'
import { Poller } from '../../base/poller.ts'
import { catchHandlerErrors } from './framed-stream.ts'
import { maxPublishedBytes, messageIdBytes, type Libp2pHost } from './libp2p-host.ts'
import type { PeerConnections } from './peer-connections.ts'

const checkMs = 1000
/**
 * Interval of the check for missing gossipsub streams while none is missing. It is needed because a
 * stream can end while its connection stays.
 */
const idleCheckMs = 10_000
/**
 * Checks in a row without a gossipsub stream after which identify is repeated. Long enough for a
 * new peer to get its stream, even on a busy machine.
 */
const reidentifyAfterChecks = 5

export interface BroadcastDeps extends DriverDeps {
  readonly host: Libp2pHost
  readonly peers: PeerConnections
}

/**
 * Publish and subscribe over gossipsub.
 *
 * Gossipsub opens one outbound stream to each peer, on the first connection. If that connection
 * closes while a newer one stays, it opens no other and silently sends the peer nothing. This class
 * detects the missing stream and runs identify again, which makes gossipsub reopen it.
 */
export class Broadcast {
  readonly #deps: BroadcastDeps
  readonly #topics: readonly string[]
  readonly #listeners = new Map<string, ((data: Uint8Array) => void)[]>()
  /** For each node, the number of consecutive checks that found no gossipsub stream. */
  readonly #missed = new Map<NodeId, number>()
  #checks: Poller | null = null

  /** @param topics - Every topic that will be published or subscribed to. */
  constructor(deps: BroadcastDeps, topics: readonly string[]) {
    this.#deps = deps
    this.#topics = topics
    deps.host.services.pubsub.addEventListener('message', ({ detail }) => {
      this.#onMessage(detail.topic, detail.data)
    })
  }

  start(): void {
    const { host, clock } = this.#deps
    for (const topic of this.#topics) host.services.pubsub.subscribe(topic)
    const check = (): boolean => this.#check()
    this.#checks = new Poller(clock, { periodMs: checkMs, idlePeriodMs: idleCheckMs, check })
    for (const event of ['connection:open', 'connection:close'] as const) {
      host.addEventListener(event, () => this.#checks?.wake())
    }
  }

  stop(): void {
    this.#checks?.stop()
    this.#checks = null
  }

  publish(topic: string, data: Uint8Array): void {
    const { host, log } = this.#deps
    assert(this.#topics.includes(topic), `topic ${topic} is one of the configured topics`)
    if (data.length > maxPublishedBytes) {
      log.error({ topic, bytes: data.length }, 'message too long to be published')
      return
    }
    const message = new Uint8Array(messageIdBytes + data.length)
    message.set(randomBytes(messageIdBytes))
    message.set(data, messageIdBytes)
    host.services.pubsub.publish(topic, message).catch((error: unknown) => {
      log.debug({ topic, reason: String(error) }, 'publishing failed')
    })
  }

  onPublished(topic: string, listener: (data: Uint8Array) => void): void {
    assert(this.#topics.includes(topic), `topic ${topic} is one of the configured topics`)
    this.#listeners.set(topic, [...(this.#listeners.get(topic) ?? []), listener])
  }

  /**
   * Called when one of several connections to `node` closes. Repairs the stream without waiting for
   * a check.
   */
  onConnectionEnd(node: NodeId): void {
    if (this.#checks !== null && !this.#hasStream(node)) this.#reidentify(node)
  }

  #onMessage(topic: string, message: Uint8Array): void {
    if (message.length < messageIdBytes) return
    const data = message.subarray(messageIdBytes)
    for (const listener of this.#listeners.get(topic) ?? []) {
      catchHandlerErrors(this.#deps.log, topic, () => listener(data))
    }
  }

  /**
   * Checks that each peer has a gossipsub stream, and repairs those that have long been missing.
   * Returns whether a stream is missing.
   */
  #check(): boolean {
    const nodes = this.#deps.peers.nodes()
    for (const node of this.#missed.keys()) if (!nodes.includes(node)) this.#missed.delete(node)
    for (const node of nodes) this.#checkNode(node)
    return this.#missed.size > 0
  }

  #checkNode(node: NodeId): void {
    if (this.#hasStream(node)) return void this.#missed.delete(node)
    const missed = (this.#missed.get(node) ?? 0) + 1
    this.#missed.set(node, missed)
    // After 5, 10 and 20 checks, and then every 20, because the peer may only be slow.
    const round = missed / reidentifyAfterChecks
    if (round === 1 || round === 2 || round % 4 === 0) this.#reidentify(node)
  }

  #hasStream(node: NodeId): boolean {
    const { protocols } = this.#deps.host.services.pubsub
    return this.#deps.peers
      .of(node)
      .flatMap(({ status, streams }) => (status === 'open' ? streams : []))
      .some(({ direction, protocol }) => direction === 'outbound' && protocols.includes(protocol))
  }

  /**
   * Runs libp2p's identify with the node again, so that gossipsub reopens its stream. Gossipsub
   * treats a completed identify like a new connection.
   */
  #reidentify(node: NodeId): void {
    const { host, peers, log } = this.#deps
    const connection = peers.pick(node)
    if (connection === undefined) return
    host.services.identify.identify(connection).catch((error: unknown) => {
      log.debug({ node, reason: String(error) }, 'repeating identify failed')
    })
  }
}
