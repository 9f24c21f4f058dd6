// Database clients that write without pause, and record each write that the server confirms.
import assert from 'node:assert/strict'
import { on } from 'node:events'
import type { Socket } from 'node:net'
import { sleep } from '../daemon.ts'
import { eventually, waitFor } from '../eventually.ts'

/** Opens a connection to the server by one path, such as the published port of one node. */
export type DialServer = () => Promise<Socket>

/** A connection on which a client runs statements. */
export interface SqlSession extends Disposable {
  /** Returns the first column of each row, once the transaction is committed. */
  query(sql: string): Promise<string[]>
}

/** Starts the server's protocol on a new connection. */
type OpenSession = (socket: Socket) => SqlSession | Promise<SqlSession>

const openPostgres: OpenSession = (socket) => PostgresConnection.open(socket)

const pauseMs = 25
const queryTimeoutMs = 10_000
/** The longest that a server may be away. It covers a recovery on an overloaded machine. */
const outageTimeoutMs = 120_000

/** Inserts distinct numbers into the table `ledger`, on one connection for each path. */
export class Ledger implements AsyncDisposable {
  readonly #paths: readonly DialServer[]
  readonly #open: OpenSession
  readonly #confirmed: { readonly id: number; readonly atMs: number }[] = []
  readonly #countByPath: number[]
  readonly #writers: Promise<unknown>
  #nextId: number
  #lastError: unknown
  #isStopped = false

  constructor(paths: readonly DialServer[], firstId = 1, open: OpenSession = openPostgres) {
    this.#open = open
    this.#paths = paths
    this.#nextId = firstId
    this.#countByPath = paths.map(() => 0)
    this.#writers = Promise.all(paths.map((dial, at) => this.#write(dial, at)))
  }

  /** The number of confirmed writes. */
  get count(): number {
    return this.#confirmed.length
  }

  /** Waits until some more writes are confirmed by each of these paths; by default by all. */
  async waitForWrites(paths: readonly number[] = [...this.#paths.keys()]): Promise<void> {
    const before = [...this.#countByPath]
    const hasWritten = (at: number): boolean => (this.#countByPath[at] ?? 0) > (before[at] ?? 0) + 3
    const check = (): boolean => {
      if (paths.every(hasWritten)) return true
      throw new Error(`no writes by path ${paths.find((at) => !hasWritten(at))}`, {
        cause: this.#lastError,
      })
    }
    await waitFor('writes are confirmed', check, outageTimeoutMs)
  }

  /** Asserts that the server has every write that was confirmed so far. */
  async assertComplete(): Promise<void> {
    const expected = this.#confirmed.map(({ id }) => id)
    const rows = await queryServer(
      this.#paths[0] as DialServer,
      'select id from ledger',
      this.#open,
    )
    const stored = new Set(rows.map(Number))
    const lost = expected.filter((id) => !stored.has(id))
    assert.equal(lost.length, 0, `${lost.length} of ${expected.length} confirmed writes are lost`)
  }

  /** The longest time between two confirmed writes, from the write with number `count` on. */
  maxGapMs(count: number): number {
    const times = this.#confirmed.slice(count - 1).map(({ atMs }) => atMs)
    return times.reduce((most, atMs, at) => Math.max(most, atMs - (times[at - 1] ?? atMs)), 0)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true
    await this.#writers
  }

  async #write(dial: DialServer, path: number): Promise<void> {
    while (!this.#isStopped) {
      try {
        using connection = await this.#open(await dial())
        while (!this.#isStopped) {
          const id = this.#nextId++
          await connection.query(`insert into ledger values (${id})`)
          this.#confirmed.push({ id, atMs: performance.now() })
          this.#countByPath[path] = (this.#countByPath[path] ?? 0) + 1
          await sleep(pauseMs)
        }
      } catch (error) {
        this.#lastError = error
        await sleep(2 * pauseMs)
      }
    }
  }
}

/** Runs statements, and repeats them until the server responds. Returns the first column of each row. */
export function queryServer(
  dial: DialServer,
  sql: string,
  open: OpenSession = openPostgres,
): Promise<string[]> {
  const attempt = async (): Promise<string[]> => {
    using connection = await open(await dial())
    return await connection.query(sql)
  }
  return eventually(attempt, outageTimeoutMs, 500)
}

const int32 = (value: number): Buffer => {
  const bytes = Buffer.alloc(4)
  bytes.writeInt32BE(value)
  return bytes
}

/** The simple query flow of PostgreSQL's protocol 3.0, for a server that asks for no password. */
class PostgresConnection implements SqlSession {
  readonly #socket: Socket
  readonly #chunks: AsyncIterator<Buffer[]>
  #unread: Buffer = Buffer.alloc(0)

  private constructor(socket: Socket) {
    this.#socket = socket
    this.#chunks = on(socket, 'data', { close: ['close'] })
    socket.setTimeout(queryTimeoutMs, () => socket.destroy(new Error('the server is silent')))
    socket.setNoDelay(true).resume()
  }

  static async open(socket: Socket): Promise<PostgresConnection> {
    const connection = new PostgresConnection(socket)
    const startup = Buffer.concat([int32(3 << 16), Buffer.from('user\0postgres\0\0')])
    await connection.#exchange('', startup).catch((error: unknown) => {
      socket.destroy()
      throw error
    })
    return connection
  }

  query(sql: string): Promise<string[]> {
    return this.#exchange('Q', Buffer.from(`${sql}\0`))
  }

  [Symbol.dispose](): void {
    this.#socket.destroy()
  }

  async #exchange(type: string, body: Buffer): Promise<string[]> {
    this.#socket.write(Buffer.concat([Buffer.from(type), int32(body.length + 4), body]))
    const rows: string[] = []
    for (;;) {
      const header = await this.#read(5)
      const message = await this.#read(header.readInt32BE(1) - 4)
      const kind = header.toString('latin1', 0, 1)
      if (kind === 'E') throw new Error(message.toString().replaceAll('\0', ' '))
      if (kind === 'D') rows.push(message.toString('utf8', 6, 6 + message.readInt32BE(2)))
      if (kind === 'Z') return rows
    }
  }

  async #read(length: number): Promise<Buffer> {
    while (this.#unread.length < length) {
      const next = await this.#chunks.next()
      if (next.done === true) throw new Error('the connection was closed')
      this.#unread = Buffer.concat([this.#unread, ...next.value])
    }
    const bytes = this.#unread.subarray(0, length)
    this.#unread = this.#unread.subarray(length)
    return bytes
  }
}
