import { once } from 'node:events'
import { createServer, type AddressInfo, type Socket } from 'node:net'
import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep } from '#mesh/base/clock.ts'
import { formatHostPort } from '#mesh/base/host-port.ts'
import { isTransient } from '../../api-client/client-error.ts'
import { TaskSession } from '../../api-client/task-session.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { joinStream } from '#wire/task-session/link.ts'
import { maxSessionStreams } from '#wire/task-session/protocol.ts'
import { CommandError, exitCodes, invalidValue, toCommandError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import { findOrWakeTask, isNotRunning } from './find-task.ts'

/** How long `port-forward` tries to reach a running task again before it fails. */
const reconnectTimeoutMs = 120_000
/** How often one connection is tried, if each time the task turns out to be gone. */
const maxConnectAttempts = 5

/**
 * `port-forward`: forwards local ports until the user interrupts it.
 *
 * @throws CommandError if a port cannot be opened, the service or the user is removed, or no task can
 *   be reached for two minutes.
 */
export async function forwardPorts(
  session: Session,
  target: string,
  texts: readonly string[],
  address: string,
): Promise<void> {
  const ports = texts.map(parsePorts)
  const failure = Promise.withResolvers<void>()
  failure.promise.catch(() => {})
  using scope = new DisposableStack()
  for (const { local, remote } of ports) {
    const forwarder = scope.use(new Forwarder(session, target, remote, failure.reject))
    await forwarder.listen(address, local)
  }
  const interrupt = session.io.watchInterrupt()
  if (!interrupt.aborted) await Promise.race([failure.promise, once(interrupt, 'abort')])
}

function parsePorts(text: string): { readonly local: number; readonly remote: number } {
  const [, localText, remoteText] = /^(?:(\d*):)?(\d+)(?:\/tcp)?$/.exec(text) ?? []
  const local = Number(localText ?? remoteText)
  const remote = Number(remoteText)
  if (remote >= 1 && Math.max(local, remote) <= 65_535) return { local, remote }
  throw invalidValue('port', text, 'write a TCP port as LOCAL:REMOTE, PORT or :REMOTE')
}

/** One local port, and the session through which its connections go. */
class Forwarder implements Disposable {
  readonly #cli: Session
  readonly #target: string
  readonly #port: number
  readonly #onFailure: (error: unknown) => void
  readonly #server = createServer({ allowHalfOpen: true })
  readonly #sockets = new Set<Socket>()
  /** All open sessions, including earlier sessions that still have connections. */
  readonly #sessions = new Set<TaskSession>()
  readonly #disposed = new AbortController()
  /** The session that new connections use. Null while `#next` reconnects. */
  #current: TaskSession | null = null
  #next: Promise<TaskSession> | null = null

  constructor(cli: Session, target: string, port: number, onFailure: (error: unknown) => void) {
    this.#cli = cli
    this.#target = target
    this.#port = port
    this.#onFailure = onFailure
  }

  async listen(host: string, port: number): Promise<void> {
    const server = this.#server
    server.maxConnections = maxSessionStreams
    server.on('drop', () => this.#warn(`refused a connection: ${maxSessionStreams} are open`))
    server.on('connection', (socket) => void this.#forward(socket))
    await once(server.listen({ host, port }), 'listening').catch((error: Error) => {
      throw new CommandError(exitCodes.error, {
        what: `cannot listen on ${formatHostPort({ host, port })}`,
        why: error.message,
        hint: `choose another local port, or write :${this.#port} for a free one`,
      })
    })
    server.on('error', this.#onFailure)
    await this.#session()
  }

  [Symbol.dispose](): void {
    this.#disposed.abort()
    this.#server.close()
    for (const socket of this.#sockets) socket.destroy()
    for (const session of this.#sessions) session[Symbol.dispose]()
  }

  async #forward(socket: Socket): Promise<void> {
    this.#sockets.add(
      socket.on('error', () => {}).once('close', () => this.#sockets.delete(socket)),
    )
    for (let attempt = 1; !socket.destroyed; attempt++) {
      const session = await this.#session().catch(() => null)
      if (session === null) return
      try {
        return joinStream(await session.connect(), socket)
      } catch (error) {
        const isGone = isNotRunning(error) || isTransient(error)
        if (isGone) this.#replace(session)
        if (isGone && attempt < maxConnectAttempts) continue
        this.#warn(describe(error))
        if (!socket.destroyed) socket.resetAndDestroy()
      }
    }
  }

  #session(): Promise<TaskSession> {
    return (this.#next ??= this.#open())
  }

  #replace(session: TaskSession): void {
    if (this.#current !== session || this.#disposed.signal.aborted) return
    session.close()
    this.#current = null
    this.#next = this.#reopen()
    this.#next.catch(this.#onFailure)
  }

  async #reopen(): Promise<TaskSession> {
    const { io } = this.#cli
    const deadlineMs = io.nowMs() + reconnectTimeoutMs
    const { signal } = this.#disposed
    for (let attempt = 0; ; attempt++) {
      await sleep(systemClock, backoffMs(attempt, 100, 2000), signal)
      signal.throwIfAborted()
      try {
        return await this.#open()
      } catch (error) {
        if (!(isNotRunning(error) || isTransient(error)) || io.nowMs() > deadlineMs) throw error
        if (attempt === 0) this.#warn(`${describe(error)}; trying again for two minutes`)
      }
    }
  }

  async #open(): Promise<TaskSession> {
    const { io, client } = this.#cli
    const task = await findOrWakeTask(this.#cli, this.#target)
    const session = await TaskSession.open(client.http, task, this.#port, systemClock)
    if (this.#disposed.signal.aborted) session[Symbol.dispose]()
    this.#disposed.signal.throwIfAborted()
    this.#sessions.add((this.#current = session))
    void session.closed.then(() => {
      this.#sessions.delete(session)
      this.#replace(session)
    })
    const { address: host, port } = this.#server.address() as AddressInfo
    const remote = `port ${this.#port} of ${task.Name} on ${task.NodeName}`
    io.out(`Forwarding from ${formatHostPort({ host, port })} to ${remote}\n`)
    return session
  }

  #warn(text: string): void {
    if (!this.#disposed.signal.aborted) this.#cli.io.err(`warning: ${text}\n`)
  }
}

function describe(error: unknown): string {
  const { what, why } = toCommandError(error).text
  return why ? `${what}: ${why}` : what
}
