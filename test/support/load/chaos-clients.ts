// Randomized clients for the chaos tests: some verify an echo, and others abort at a random moment.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { Random } from '#mesh/base/random.ts'
import { sleep } from '../daemon.ts'

/** Maximum payload sizes. The largest is big enough to be spliced in the kernel. */
const sizes = [3000, 3000, 3000, 3000, 3000, 400_000, 400_000, 5_000_000]

export interface ChaosClientOptions {
  readonly random: Random
  /** One client in four waits up to this long before it reads. */
  readonly waitMs: number
}

/** The received bytes were correct, but the stream ended early. */
export class TruncatedError extends Error {}

/** Sends a random payload to an echo task and verifies every byte that comes back. */
export async function runEchoClient(socket: Socket, options: ChaosClientOptions): Promise<void> {
  const sent = randomPayload(options.random)
  socket.end(sent)
  await verifyEcho(socket, sent, options)
}

/** Like `runEchoClient`, as an HTTP POST. */
export async function runHttpEchoClient(url: string, options: ChaosClientOptions): Promise<void> {
  const sent = randomPayload(options.random)
  const outgoing = request(url, { method: 'POST', agent: false }).on('error', () => {})
  const responded = once(outgoing, 'response') as Promise<[IncomingMessage]>
  outgoing.end(sent)
  const [response] = await responded
  if (response.statusCode !== 200) {
    response.destroy()
    throw new TruncatedError(`status ${response.statusCode}`)
  }
  await verifyEcho(response, sent, options)
}

/** Sends a random amount of data, then closes or resets the connection without waiting. */
export async function runAbortingClient(
  socket: Socket,
  random: Random,
  preface = '',
): Promise<void> {
  const closed = new Promise((resolve) => socket.once('close', resolve))
  socket.on('data', () => {})
  if (random.below(3) === 0) socket.pause()
  if (preface !== '') socket.write(preface)
  if (random.below(4) > 0) socket.write(Buffer.alloc(random.below(300_000)))
  await sleep(random.below(20))
  if (random.below(2) === 0) socket.resetAndDestroy()
  else socket.destroy()
  await closed
}

function randomPayload(random: Random): Buffer {
  const sent = Buffer.alloc(1 + random.below(sizes[random.below(sizes.length)] ?? 1))
  for (let at = 0; at < sent.length; at++) sent[at] = (at * 31 + sent.length) & 0xff
  return sent
}

async function verifyEcho(
  from: AsyncIterable<unknown>,
  sent: Buffer,
  { random, waitMs }: ChaosClientOptions,
): Promise<void> {
  if (random.below(4) === 0) await sleep(random.below(waitMs))
  const chunks: Buffer[] = []
  for await (const bytes of from) chunks.push(bytes as Buffer)
  const received = Buffer.concat(chunks)
  assert.ok(
    received.equals(sent.subarray(0, received.length)),
    `${sent.length} bytes were sent, and the echo differs`,
  )
  if (received.length < sent.length) {
    throw new TruncatedError(`${received.length} of ${sent.length} bytes`)
  }
}
