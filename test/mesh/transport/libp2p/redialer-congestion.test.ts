/** Simulates 50 redialing nodes on one machine whose CPU performs one handshake at a time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { SeededRandom, shuffled } from '#mesh/base/random.ts'
import { dialTimeoutMs, Redialer, type DialOutcome } from '#mesh/transport/libp2p/redialer.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'

const nodes = Array.from({ length: 50 }, (_, at) => nodeId(`n${at + 10}`.padEnd(25, 'n')))
const pairs = (nodes.length * (nodes.length - 1)) / 2
const targets = nodes.map((node) => ({ node, peerId: node, address: '10.0.0.1:7946' }))

class SlowMachine {
  readonly clock = new FakeClock(settleMicrotasks)
  handshakes = 0
  readonly #handshakeMs: number
  readonly #random = new SeededRandom(1)
  readonly #connected = new Set<string>()
  readonly #redialers = new Map<NodeId, Redialer>()
  #busyUntilMs = 0

  constructor(handshakeMs: number) {
    this.#handshakeMs = handshakeMs
    for (const self of nodes) {
      const redialer = new Redialer({
        self,
        dial: ({ node }) => this.#dial(self, node),
        isConnected: (node) => this.#connected.has(pairOf(self, node)),
        onRefused: () => {},
        clock: this.clock,
        random: this.#random,
      })
      this.#redialers.set(self, redialer)
    }
  }

  get connections(): number {
    return this.#connected.size
  }

  start(): void {
    for (const redialer of this.#redialers.values()) redialer.setTargets(targets)
  }

  /** Breaks `count` random connections, and notifies both ends. */
  cut(count: number): void {
    for (const pair of shuffled([...this.#connected], this.#random).slice(0, count)) {
      this.#connected.delete(pair)
      this.#notify(pair, 'onDown')
    }
  }

  /** A handshake that times out still consumes its CPU time. */
  #dial(from: NodeId, to: NodeId): Promise<DialOutcome> {
    this.handshakes++
    const nowMs = this.clock.monotonicMs()
    this.#busyUntilMs = Math.max(this.#busyUntilMs, nowMs) + this.#handshakeMs
    const takesMs = this.#busyUntilMs - nowMs
    return new Promise((resolve) => {
      if (takesMs > dialTimeoutMs) {
        this.clock.after(dialTimeoutMs, () => resolve('failed'))
        return
      }
      this.clock.after(takesMs, () => {
        const pair = pairOf(from, to)
        this.#connected.add(pair)
        this.#notify(pair, 'onUp')
        resolve('connected')
      })
    })
  }

  #notify(pair: string, event: 'onUp' | 'onDown'): void {
    const [one, other] = pair.split(' ') as [NodeId, NodeId]
    this.#redialers.get(one)?.[event](other)
    this.#redialers.get(other)?.[event](one)
  }
}

const pairOf = (one: NodeId, other: NodeId): string => [one, other].toSorted().join(' ')

test('a cluster that starts at once on a slow machine wastes few handshakes', async () => {
  const machine = new SlowMachine(50)
  machine.start()
  const isConnected = await machine.clock.runUntil(() => machine.connections === pairs, 120_000)
  assert.ok(
    isConnected,
    `${machine.connections} of ${pairs} after ${machine.handshakes} handshakes`,
  )
  assert.ok(machine.handshakes < pairs * 1.2, `${machine.handshakes} for ${pairs}`)
})

test('a broken connection is redialed from one end only', async () => {
  const machine = new SlowMachine(1)
  machine.start()
  assert.ok(await machine.clock.runUntil(() => machine.connections === pairs, 60_000))
  machine.handshakes = 0
  machine.cut(100)
  assert.ok(await machine.clock.runUntil(() => machine.connections === pairs, 60_000))
  assert.equal(machine.handshakes, 100)
})
