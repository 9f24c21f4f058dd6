import { randomBytes } from 'node:crypto'
import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Log } from '../../base/log.ts'
import { guarded } from './catch-handler-errors.ts'
import { maxPublishedBytes, messageIdBytes, type Host } from './libp2p-host.ts'
import type { PeerConnections } from './peer-connections.ts'

const checkMs = 1000
/** A new neighbour has its stream by then, on a busy machine too. */
const patienceChecks = 5

export interface BroadcastDeps {
  readonly host: Host
  readonly peers: PeerConnections
  readonly clock: Clock
  readonly log: Log
}

/**
 * What is published reaches all, through gossipsub. That opens one stream to each peer, over the
 * first connection it hears of, and no other when that connection ends while a newer one stays: it
 * then counts the peer in and sends it nothing. So whoever has no stream is introduced again.
 */
export class Broadcast {
  readonly #deps: BroadcastDeps
  readonly #topics: readonly string[]
  readonly #listeners = new Map<string, ((data: Uint8Array) => void)[]>()
  /** For how many checks a node has had no stream. */
  readonly #missed = new Map<NodeId, number>()
  #stopChecks: (() => void) | null = null

  /** `topics`: all that will ever be published or listened to. */
  constructor(deps: BroadcastDeps, topics: readonly string[]) {
    this.#deps = deps
    this.#topics = topics
    deps.host.services.pubsub.addEventListener('message', ({ detail }) => {
      this.#heard(detail.topic, detail.data)
    })
  }

  start(): void {
    const { host, clock } = this.#deps
    for (const topic of this.#topics) host.services.pubsub.subscribe(topic)
    this.#stopChecks = clock.every(checkMs, () => this.#check())
  }

  stop(): void {
    this.#stopChecks?.()
    this.#stopChecks = null
  }

  publish(topic: string, data: Uint8Array): void {
    const { host, log } = this.#deps
    assert(this.#topics.includes(topic), `topic ${topic} was announced at the start`)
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
    assert(this.#topics.includes(topic), `topic ${topic} was announced at the start`)
    this.#listeners.set(topic, [...(this.#listeners.get(topic) ?? []), listener])
  }

  /** One of several connections to that node has ended: what is said next is not to wait for a check. */
  onConnectionEnd(node: NodeId): void {
    if (this.#stopChecks !== null && !this.#hasStream(node)) this.#introduce(node)
  }

  #heard(topic: string, message: Uint8Array): void {
    if (message.length < messageIdBytes) return
    const data = message.subarray(messageIdBytes)
    for (const listener of this.#listeners.get(topic) ?? []) {
      guarded(this.#deps.log, topic, () => listener(data))
    }
  }

  #check(): void {
    const nodes = this.#deps.peers.nodes()
    for (const node of this.#missed.keys()) if (!nodes.includes(node)) this.#missed.delete(node)
    for (const node of nodes) this.#checkNode(node)
  }

  #checkNode(node: NodeId): void {
    if (this.#hasStream(node)) return void this.#missed.delete(node)
    const missed = (this.#missed.get(node) ?? 0) + 1
    this.#missed.set(node, missed)
    if (missed % patienceChecks === 0) this.#introduce(node)
  }

  #hasStream(node: NodeId): boolean {
    const { protocols } = this.#deps.host.services.pubsub
    return this.#deps.peers
      .of(node)
      .flatMap(({ status, streams }) => (status === 'open' ? streams : []))
      .some(({ direction, protocol }) => direction === 'outbound' && protocols.includes(protocol))
  }

  /** Who is identified is told to gossipsub, as with a new connection. */
  #introduce(node: NodeId): void {
    const { host, peers, log } = this.#deps
    const connection = peers.pick(node)
    if (connection === undefined) return
    host.services.identify.identify(connection).catch((error: unknown) => {
      log.debug({ node, reason: String(error) }, 'a peer could not be identified again')
    })
  }
}
