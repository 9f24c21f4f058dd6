/**
 * The thread of `HungryClients`: the task that they ask, and they themselves. Bytes that pass from
 * node to node cost the ingresses several times what they cost here.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { parentPort } from 'node:worker_threads'
import { sleep } from '../daemon.ts'
import type { Cut, BulkResult, Place } from './bulk-clients.ts'

const lengths = [1000, 30_000, 1_000_000]
const strideBytes = 4096
const known = randomBytes(255 * strideBytes + Math.max(...lengths))
/** Before whoever was cut comes again. */
const pauseMs = 100

/** A question is one byte, and no two have the same answer. */
function answerTo(question: number): Buffer {
  const from = question * strideBytes
  return known.subarray(from, from + (lengths[question % lengths.length] ?? 0))
}

let isOver = false
let heardBytes = 0
let cuts: Cut[] = []

const nowMs = (): number => performance.timeOrigin + performance.now()

/** One question after the other on one connection, until it breaks or all is over. */
class Visit {
  readonly #socket: Socket
  #question: number
  #heard = 0
  #askedMs = nowMs()
  #isServed = false

  constructor(place: Place, firstQuestion: number) {
    this.#question = firstQuestion
    const buffer = Buffer.allocUnsafe(2 ** 18)
    const callback = (length: number): boolean => this.#hear(buffer.subarray(0, length))
    this.#socket = connect({ ...place, onread: { buffer, callback } })
    this.#socket.write(Buffer.of(firstQuestion))
  }

  async end(): Promise<void> {
    let because = 'closed'
    this.#socket.once('error', (error) => (because = error.message))
    await new Promise((resolve) => this.#socket.once('close', resolve))
    if (!this.#isServed) cuts.push({ fromMs: this.#askedMs, toMs: nowMs(), because })
  }

  #hear(bytes: Buffer): boolean {
    const answer = answerTo(this.#question)
    const due = answer.subarray(this.#heard, this.#heard + bytes.length)
    assert.ok(due.equals(bytes), `other bytes than the task sent, after ${this.#heard}`)
    this.#heard += bytes.length
    heardBytes += bytes.length
    if (this.#heard === answer.length) this.#askNext()
    return true
  }

  #askNext(): void {
    this.#isServed = isOver
    if (isOver) return void this.#socket.end()
    this.#heard = 0
    this.#question = (this.#question + 1) % 256
    this.#askedMs = nowMs()
    this.#socket.write(Buffer.of(this.#question))
  }
}

async function comeAgain(place: Place, number: number): Promise<void> {
  while (!isOver) {
    await new Visit(place, number % 256).end()
    if (!isOver) await sleep(pauseMs)
  }
}

const task = createServer((socket) => {
  socket.on('error', () => {})
  socket.on('data', (questions) => {
    for (const question of questions as Buffer) socket.write(answerTo(question))
  })
})
await once(task.listen(0, '127.0.0.1'), 'listening')
assert.ok(parentPort !== null, 'this is a thread')
parentPort.postMessage((task.address() as AddressInfo).port, [])
for (;;) {
  const [places] = (await once(parentPort, 'message')) as [readonly Place[]]
  isOver = false
  const all = Promise.all(places.map(comeAgain))
  await once(parentPort, 'message')
  isOver = true
  await all
  parentPort.postMessage({ heardBytes, cuts } satisfies BulkResult, [])
  heardBytes = 0
  cuts = []
}
