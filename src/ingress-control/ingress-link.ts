import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import type { Clock } from '../../mesh/base/clock.ts'
import type { Log } from '../../mesh/base/log.ts'
import {
  decodeJson,
  encodeFrame,
  encodeJson,
  FrameSplitter,
  isRefused,
} from '../../mesh/wire/frames.ts'
import { changeOf } from '../routing/route-delta.ts'
import type { RouteTable } from '../routing/route-table.ts'
import {
  fromIngress,
  ingressMessageLimit,
  type FromIngress,
  type ToIngress,
} from '../wire/ingress-message.ts'
import type { StartupSettings } from '../wire/ingress-settings.ts'
import { peerProcess } from './peer-process.ts'
import { Silence } from './watchdog.ts'

export interface IngressLinkOptions {
  readonly dataDir: string
  readonly version: string
  readonly clock: Clock
  readonly log: Log
  /** For how long an ingress may say nothing: it has something to say every second. */
  readonly silenceLimitMs?: number
}

export interface IngressLinkListener {
  onMessage(message: FromIngress): void
  onClosed(because: string): void
}

/** A disk or a reader of the log that stands still for a while may hold it up, and clients do not notice. */
const defaultSilenceLimitMs = 10_000
/** What the kernel may take to end a process. */
const killLimitMs = 5000
const tip = 'unless somebody had stopped it, this is a fault of meshd: please report it'
/** Beyond this, only the newest table is worth sending. */
const queuedBytesMark = 1024 * 1024

/** The daemon's end of the control socket, after the greeting. */
export class IngressLink {
  readonly #socket: Socket
  readonly #options: IngressLinkOptions
  readonly #silence: Silence
  readonly #splitter = new FrameSplitter(ingressMessageLimit)
  #waiting: FromIngress[] = []
  #listener: IngressLinkListener | null = null
  #laterTable: RouteTable | null = null
  /** What the ingress knows once it has read everything. */
  #sentTable: RouteTable | null = null
  #because: string | null = null
  #cancelClose = (): void => {}
  version = ''
  pid = 0
  engine = ''
  /** Null: it is too old to tell. */
  settings: StartupSettings | null = null

  private constructor(socket: Socket, options: IngressLinkOptions) {
    this.#socket = socket
    this.#options = options
    this.#silence = new Silence(options.clock, options.silenceLimitMs ?? defaultSilenceLimitMs, {
      onDoubt: () => this.#doubt(),
      onHung: () => this.#endHung(),
    })
    socket.on('data', (chunk: Buffer) => this.#receive(chunk))
    socket.on('drain', () => this.#sendLaterTable())
    socket.on('error', (error) => {
      this.#because ??= error.message
    })
  }

  /** Null when no ingress answers there. One that hangs has been killed by then. */
  static connect(options: IngressLinkOptions): Promise<IngressLink | null> {
    return new Promise((resolve) => {
      const socket = connect(join(options.dataDir, 'ingress.sock'))
      const link = new IngressLink(socket, options)
      socket.once('connect', () => link.send({ kind: 'hello', version: options.version }))
      socket.once('close', () => {
        link.#silence.end()
        link.#cancelClose()
        resolve(null)
        link.#listener?.onClosed(link.#because ?? 'closed')
      })
      link.#listener = {
        onMessage: (message) => {
          if (message.kind !== 'ready') return link.#refuse('it did not greet')
          link.version = message.version
          link.pid = message.pid
          link.engine = message.engine ?? ''
          link.settings = message.settings ?? null
          link.#listener = null
          resolve(link)
        },
        onClosed: () => {},
      }
    })
  }

  /** When it last said anything. */
  get heardAtMs(): number {
    return this.#silence.heardAtMs
  }

  listen(listener: IngressLinkListener): void {
    this.#listener = listener
    for (const message of this.#waiting.splice(0)) listener.onMessage(message)
    if (this.#socket.destroyed) listener.onClosed(this.#because ?? 'closed')
  }

  send(message: ToIngress): void {
    if (this.#socket.writable) this.#socket.write(encodeFrame(encodeJson(message)))
  }

  /** Tables replace each other: while the ingress is behind, only the newest waits. */
  sendRoutes(table: RouteTable): void {
    this.#laterTable = table
    if (this.#socket.writableLength < queuedBytesMark) this.#sendLaterTable()
  }

  close(): void {
    this.#socket.destroy()
  }

  kill(): void {
    kill(this.pid)
    this.close()
  }

  /** Tells it to end, and waits until it accepts nothing more; what is open there lives on. */
  retire(clock: Clock, limitMs: number): Promise<void> {
    return new Promise((resolve) => {
      const cancel = clock.after(limitMs, () => this.kill())
      const done = (): void => {
        cancel()
        resolve()
      }
      this.listen({
        onMessage: (message) => {
          if (message.kind !== 'stopping') return
          done()
          this.close()
        },
        onClosed: done,
      })
      this.send({ kind: 'shutdown', graceful: true })
    })
  }

  #doubt(): void {
    const facts = { pid: this.#process }
    this.#options.log.warn(facts, 'the ingress says nothing; it is killed if it goes on like this')
  }

  /** The socket closes once the process has ended: by then its places are free. */
  #endHung(): void {
    const { clock, log } = this.#options
    const pid = this.#process
    this.#because = 'it hung'
    if (pid === null) {
      log.error({}, 'the ingress hangs, and nothing says which process it is: kill it by hand')
      this.close()
      return
    }
    log.error({ pid, tip }, 'the ingress hangs: it has said nothing for too long; killing it')
    this.#cancelClose = clock.after(killLimitMs, () => this.close())
    kill(pid)
  }

  /** By its own word, or else the kernel's. */
  get #process(): number | null {
    return this.pid > 0 ? this.pid : peerProcess(this.#socket)
  }

  #sendLaterTable(): void {
    const table = this.#laterTable
    if (table === null) return
    const before = this.#sentTable
    this.#laterTable = null
    this.#sentTable = table
    if (before === null) this.send({ kind: 'routes', table })
    else this.send({ kind: 'routes-changed', change: changeOf(before, table) })
  }

  #receive(chunk: Buffer): void {
    this.#silence.heard()
    const payloads = this.#splitter.push(chunk)
    if (isRefused(payloads)) {
      this.#refuse(payloads.refused)
      return
    }
    for (const payload of payloads) {
      const message = decodeJson(fromIngress, payload)
      if (isRefused(message)) this.#refuse(message.refused)
      else if (this.#listener === null) this.#waiting.push(message)
      else this.#listener.onMessage(message)
    }
  }

  #refuse(because: string): void {
    this.#because = because
    this.#socket.destroy()
  }
}

function kill(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL')
  } catch {
    // It has ended in the meantime.
  }
}
