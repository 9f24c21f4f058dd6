import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { Random } from '../../../mesh/base/random.ts'
import { sleep } from '../daemon.ts'

/** The largest streams pass through the kernel alone. */
const sizes = [3000, 3000, 3000, 3000, 3000, 400_000, 400_000, 5_000_000]

export interface ChaosClientOptions {
  readonly random: Random
  /** One of four lets its answer wait, up to this. */
  readonly waitMs: number
}

/** All came that was right, and then nothing more. */
export class CutShort extends Error {}

/** Hears back from a task that echoes what it says, every byte in its place. */
export async function behave(socket: Socket, manners: ChaosClientOptions): Promise<void> {
  const said = something(manners.random)
  socket.end(said)
  await hearBack(socket, said, manners)
}

/** The same over HTTP. */
export async function behaveInHttp(url: string, manners: ChaosClientOptions): Promise<void> {
  const said = something(manners.random)
  const asking = request(url, { method: 'POST', agent: false }).on('error', () => {})
  const answered = once(asking, 'response') as Promise<[IncomingMessage]>
  asking.end(said)
  const [response] = await answered
  if (response.statusCode !== 200) {
    response.destroy()
    throw new CutShort(`answered with ${response.statusCode}`)
  }
  await hearBack(response, said, manners)
}

/** Leaves without a word, in the middle of whatever it does. */
export async function misbehave(socket: Socket, random: Random, greeting = ''): Promise<void> {
  const closed = new Promise((resolve) => socket.once('close', resolve))
  socket.on('data', () => {})
  if (random.below(3) === 0) socket.pause()
  if (greeting !== '') socket.write(greeting)
  if (random.below(4) > 0) socket.write(Buffer.alloc(random.below(300_000)))
  await sleep(random.below(20))
  if (random.below(2) === 0) socket.resetAndDestroy()
  else socket.destroy()
  await closed
}

function something(random: Random): Buffer {
  const said = Buffer.alloc(1 + random.below(sizes[random.below(sizes.length)] ?? 1))
  for (let at = 0; at < said.length; at++) said[at] = (at * 31 + said.length) & 0xff
  return said
}

async function hearBack(
  from: AsyncIterable<unknown>,
  said: Buffer,
  { random, waitMs }: ChaosClientOptions,
): Promise<void> {
  if (random.below(4) === 0) await sleep(random.below(waitMs))
  const pieces: Buffer[] = []
  for await (const bytes of from) pieces.push(bytes as Buffer)
  const heard = Buffer.concat(pieces)
  assert.ok(
    heard.equals(said.subarray(0, heard.length)),
    `${said.length} bytes came back otherwise`,
  )
  if (heard.length < said.length) throw new CutShort(`${heard.length} of ${said.length} bytes`)
}
