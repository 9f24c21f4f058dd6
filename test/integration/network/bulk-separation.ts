import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { eventually, waitFor } from '#test/support/eventually.ts'
import type { LanHost } from '#test/support/namespaces.ts'
import { dataPathPort, shellIn, type OverlayLan } from '#test/support/overlay/overlay-lan.ts'

/** Shorter than the silence after which a lane or a tunnel is replaced. */
const maxBlockMs = 2000
/** More than the keepalives of a connection, and less than one packet. */
const exchangeBytes = 1000

/**
 * Runs a transfer to an echo server over a slow link, and blocks the connection between the nodes that
 * carries it. Sixteen connections that were opened before it must still be served, and the transfer
 * must end intact.
 */
export async function assertBulkIsSeparate(
  overlay: OverlayLan,
  connect: () => Promise<Socket>,
): Promise<void> {
  const { host } = overlay.nodes[0] ?? assert.fail()
  const others = await Promise.all(Array.from({ length: 16 }, connect))
  const socket = await connect()
  const shared = await carriersOf(host, () => Promise.all([...others, socket].map(exchange)))
  const transfer = new EchoedTransfer(socket)
  {
    using _ = overlay.shape('30mbit')
    transfer.start()
    await eventually(async () => {
      const [carrier = ''] = await carriersOf(host, () => transfer.waitForBytes(512 * 1024))
      // A block before the move would stop the transfer, which then no longer counts as bulk.
      assert.ok(!shared.includes(carrier), 'the transfer has left the shared connections')
      using _ = block(host, carrier)
      await Promise.all(others.map(exchange))
    })
  }
  await transfer.finish()
}

/** Sends random bytes until `finish`, which checks that all of them have returned. */
class EchoedTransfer {
  readonly #socket: Socket
  readonly #sent = createHash('sha256')
  readonly #received = createHash('sha256')
  #receivedBytes = 0

  constructor(socket: Socket) {
    this.#socket = socket
  }

  start(): void {
    this.#socket.on('data', (chunk: Buffer) => {
      this.#received.update(chunk)
      this.#receivedBytes += chunk.length
    })
    this.#socket.on('drain', this.#send).resume()
    this.#send()
  }

  waitForBytes(bytes: number): Promise<void> {
    const wanted = this.#receivedBytes + bytes
    return waitFor('the transfer goes on', () => this.#receivedBytes >= wanted)
  }

  async finish(): Promise<void> {
    this.#socket.off('drain', this.#send).end()
    await once(this.#socket, 'end')
    assert.equal(this.#received.digest('hex'), this.#sent.digest('hex'))
  }

  readonly #send = (): void => {
    for (let hasSpace = true; hasSpace;) {
      const chunk = randomBytes(64 * 1024)
      this.#sent.update(chunk)
      hasSpace = this.#socket.write(chunk)
    }
  }
}

/** Waits for its own echo, because that of an earlier attempt may arrive first. */
async function exchange(socket: Socket): Promise<void> {
  const text = randomBytes(exchangeBytes / 2).toString('hex')
  const signal = AbortSignal.timeout(maxBlockMs)
  socket.resume().write(text)
  for (let echo = ''; !echo.includes(text);) echo += String(await once(socket, 'data', { signal }))
}

/** Returns the connections of the data path that carried data during `action`, the busiest first. */
async function carriersOf(host: LanHost, action: () => Promise<unknown>): Promise<string[]> {
  const before = receivedBytes(host)
  await action()
  return [...receivedBytes(host)]
    .map(([ports, bytes]) => ({ ports, bytes: bytes - (before.get(ports) ?? 0) }))
    .filter(({ bytes }) => bytes >= exchangeBytes)
    .sort((left, right) => right.bytes - left.bytes)
    .map(({ ports }) => ports)
}

/** What each connection of the data path has received, by `LOCAL_PORT REMOTE_PORT`. */
function receivedBytes(host: LanHost): Map<string, number> {
  const output = shellIn(host, `ss -HOtni 'sport ${dataPathPort} or dport ${dataPathPort}'`)
  const lines = [...output.matchAll(/:(\d+) +\S+:(\d+) .*bytes_received:(\d+)/g)]
  return new Map(lines.map(([, local, remote, bytes]) => [`${local} ${remote}`, Number(bytes)]))
}

function block(host: LanHost, ports: string): Disposable {
  const [local, remote] = ports.split(' ')
  shellIn(
    host,
    `nft 'add table ip block; add chain ip block input { type filter hook input priority 0; }
     add rule ip block input tcp dport ${local} tcp sport ${remote} drop'`,
  )
  return { [Symbol.dispose]: () => shellIn(host, 'nft delete table ip block') }
}
