/**
 * The worker thread of `BulkClients`. It runs the clients and the task that they download from. A
 * byte costs the ingresses several times the CPU that it costs here.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { parentPort } from 'node:worker_threads'
import { sleep } from '../daemon.ts'
import type { BulkFailure, BulkResult, BulkTarget } from './bulk-clients.ts'

const lengths = [1000, 30_000, 1_000_000]
const strideBytes = 4096
const payload = randomBytes(255 * strideBytes + Math.max(...lengths))
/** The delay before a client reconnects after a failure. */
const reconnectDelayMs = 100

/** A request is one byte. Each of its 256 values has a different response. */
function responseFor(request: number): Buffer {
  const from = request * strideBytes
  return payload.subarray(from, from + (lengths[request % lengths.length] ?? 0))
}

let isStopping = false
let receivedBytes = 0
let failures: BulkFailure[] = []

const nowMs = (): number => performance.timeOrigin + performance.now()

/** Sends requests one after another on one connection, until it breaks or the run stops. */
class BulkConnection {
  readonly #socket: Socket
  #request: number
  #received = 0
  #sentAtMs = nowMs()
  #isComplete = false

  constructor(target: BulkTarget, firstRequest: number) {
    this.#request = firstRequest
    const buffer = Buffer.allocUnsafe(2 ** 18)
    const callback = (length: number): boolean => this.#onData(buffer.subarray(0, length))
    this.#socket = connect({ ...target, onread: { buffer, callback } })
    this.#socket.write(Buffer.of(firstRequest))
  }

  async closed(): Promise<void> {
    let reason = 'closed'
    this.#socket.once('error', (error) => (reason = error.message))
    await new Promise((resolve) => this.#socket.once('close', resolve))
    if (!this.#isComplete) failures.push({ fromMs: this.#sentAtMs, toMs: nowMs(), reason })
  }

  #onData(bytes: Buffer): boolean {
    const response = responseFor(this.#request)
    const expected = response.subarray(this.#received, this.#received + bytes.length)
    assert.ok(
      expected.equals(bytes),
      `received bytes differ from those sent, after ${this.#received}`,
    )
    this.#received += bytes.length
    receivedBytes += bytes.length
    if (this.#received === response.length) this.#sendNext()
    return true
  }

  #sendNext(): void {
    this.#isComplete = isStopping
    if (isStopping) return void this.#socket.end()
    this.#received = 0
    this.#request = (this.#request + 1) % 256
    this.#sentAtMs = nowMs()
    this.#socket.write(Buffer.of(this.#request))
  }
}

async function runClient(target: BulkTarget, number: number): Promise<void> {
  while (!isStopping) {
    await new BulkConnection(target, number % 256).closed()
    if (!isStopping) await sleep(reconnectDelayMs)
  }
}

const task = createServer((socket) => {
  socket.on('error', () => {})
  socket.on('data', (requests) => {
    for (const request of requests as Buffer) socket.write(responseFor(request))
  })
})
await once(task.listen(0, '127.0.0.1'), 'listening')
assert.ok(parentPort !== null, 'must run in a worker thread')
parentPort.postMessage((task.address() as AddressInfo).port, [])
for (;;) {
  const [targets] = (await once(parentPort, 'message')) as [readonly BulkTarget[]]
  isStopping = false
  const all = Promise.all(targets.map(runClient))
  await once(parentPort, 'message')
  isStopping = true
  await all
  parentPort.postMessage({ receivedBytes, failures } satisfies BulkResult, [])
  receivedBytes = 0
  failures = []
}
