// The client of `src/wire/task-session`. It is loaded only by the commands that need it.
import {
  connect,
  type ClientHttp2Session,
  type ClientHttp2Stream,
  type IncomingHttpHeaders,
} from 'node:http2'
import type { Socket } from 'node:net'
import { Readable, type Writable } from 'node:stream'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { setImmediate } from 'node:timers/promises'
import type { Clock } from '#mesh/base/clock.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import { quote } from '#mesh/base/mesh-error.ts'
import { LogFrameDecoder, type LogFrame } from '#model/formats/log-frames.ts'
import type { RunningTaskName } from '#model/responses/extensions.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { sessionRemedies, wordRemedy } from '#model/remedies.ts'
import { countBufferGarbage } from '#platform/runtime/buffer-garbage.ts'
import { destroyWhenSilent, superviseSession } from '#wire/task-session/link.ts'
import {
  errorTrailer,
  exitCodeTrailer,
  sessionOptions,
  sessionProtocol,
  completeTrailer,
  failureOf,
  type ExecSpec,
  type PathStat,
  type SessionPurpose,
  type TerminalSize,
} from '#wire/task-session/protocol.ts'
import { ClientError, refusalOf } from './client-error.ts'
import { readAll, toClientError, type HttpClient } from './http-client.ts'

const maxStatBytes = 64 * 1024

/** A command that has started in a task. */
export interface RemoteCommand {
  /** Opens the command's input. Ending it closes that input. */
  openStdin(): Writable
  resize(size: TerminalSize): void
  /** Passes on the output, waiting for each call, and resolves with the exit code. */
  run(onOutput: (frame: LogFrame) => Promise<void>): Promise<number>
}

/** A connection to one task, for one command, one port or its files. Every method rejects with `ClientError`. */
export class TaskSession implements Disposable {
  readonly task: RunningTaskName
  /** Resolves when the session has ended, for whatever reason. */
  readonly closed: Promise<void>
  readonly #session: ClientHttp2Session
  readonly #socket: Socket
  readonly #purpose: SessionPurpose

  private constructor(
    task: RunningTaskName,
    purpose: SessionPurpose,
    socket: Socket,
    clock: Clock,
  ) {
    this.task = task
    this.#purpose = purpose
    this.#socket = socket
    this.#session = connect('http://task', { ...sessionOptions, createConnection: () => socket })
    destroyWhenSilent(socket, clock)
    superviseSession(this.#session, socket, clock)
    this.closed = new Promise((resolve) => void this.#session.once('close', resolve))
  }

  /**
   * Opens a session to a running task by upgrading an API connection.
   */
  static async open(
    http: HttpClient,
    task: RunningTaskName,
    purpose: SessionPurpose,
    clock: Clock,
  ): Promise<TaskSession> {
    const path = `/tasks/${task.Name}/${typeof purpose === 'number' ? `ports/${purpose}` : purpose}`
    const session = new TaskSession(task, purpose, await http.upgrade(path, sessionProtocol), clock)
    // Node reads what came with the upgrade in its next tick, and throws if the session is gone.
    await setImmediate()
    return session
  }

  async exec(spec: ExecSpec): Promise<RemoteCommand> {
    const stream = this.#request('/start').end(JSON.stringify(spec))
    let trailers: IncomingHttpHeaders = {}
    stream.once('trailers', (received: IncomingHttpHeaders) => (trailers = received))
    await this.#accepted(stream)

    return {
      openStdin: () => this.#request('/stdin'),
      resize: (size) => {
        if (!this.#session.destroyed) this.#request('/resize').end(JSON.stringify(size)).resume()
      },
      run: async (onOutput) => {
        const decoder = new LogFrameDecoder()
        try {
          for await (const chunk of stream) {
            countBufferGarbage((chunk as Buffer).length)
            for (const frame of decoder.decodePieces(chunk as Buffer)) await onOutput(frame)
          }
        } catch {
          throw this.#lost()
        }

        const { [exitCodeTrailer]: code, [errorTrailer]: reason } = trailers
        if (code !== undefined) return Number(code)
        if (reason === undefined) throw this.#lost()
        throw refusal(
          502,
          'the exit code of the command is unknown',
          quote(decodeURIComponent(String(reason))),
        )
      },
    }
  }

  /** Opens a TCP connection to the session's port. */
  async connect(): Promise<ClientHttp2Stream> {
    const stream = this.#request('/connect')
    await this.#accepted(stream)
    return stream
  }

  /** Describes a path of the task, without following a link. Null if there is nothing. */
  async stat(path: string): Promise<PathStat | null> {
    const answer = Readable.from(this.#receive(this.#requestPath('/stat', path).end()))
    return parseJsonObject(String(await readAtMost(answer, maxStatBytes))) as PathStat | null
  }

  /** Yields the tar archive of a path of the task. */
  async *read(path: string): AsyncGenerator<Buffer> {
    yield* this.#receive(this.#requestPath('/read', path).end())
  }

  /** Extracts a tar archive into a folder of the task. It also rejects with the error of `archive`. */
  async write(folder: string, archive: AsyncIterable<Uint8Array>): Promise<void> {
    const stream = this.#requestPath('/write', folder)
    const source = Readable.from(archive, { objectMode: false })
    source.once('error', (error) => stream.destroy(error)).pipe(stream)
    try {
      await Array.fromAsync(this.#receive(stream))
    } catch (error) {
      throw source.errored ?? error
    } finally {
      source.destroy()
    }
  }

  /** Ends the session once its open connections have ended. */
  close(): void {
    this.#session.close()
  }

  [Symbol.dispose](): void {
    // This must stay deferred; `test/long/exec-memory.test.ts` checks it.
    void setImmediate().then(() => {
      this.#session.destroy()
      this.#socket.destroy()
    })
  }

  #request(path: string): ClientHttp2Stream {
    if (this.#session.destroyed || this.#session.closed) throw this.#lost()
    return this.#session.request({ ':method': 'POST', ':path': path }).on('error', () => {})
  }

  #requestPath(endpoint: string, path: string): ClientHttp2Stream {
    return this.#request(`${endpoint}?path=${encodeURIComponent(path)}`)
  }

  /** Yields an answer about files. */
  async *#receive(stream: ClientHttp2Stream): AsyncGenerator<Buffer> {
    let isComplete = false
    stream.once(
      'trailers',
      (trailers: IncomingHttpHeaders) => (isComplete = completeTrailer in trailers),
    )
    await this.#accepted(stream)
    try {
      for await (const chunk of stream as AsyncIterable<Buffer>) {
        countBufferGarbage(chunk.length)
        yield chunk
      }
    } catch {
      throw this.#lost()
    }
    if (!isComplete) throw this.#lost()
  }

  async #accepted(stream: ClientHttp2Stream): Promise<void> {
    const status = await new Promise<number | undefined>((resolve) => {
      stream.once('response', (headers) => resolve(headers[':status']))
      stream.once('close', () => resolve(undefined))
    })
    if (status === undefined) throw this.#lost()
    if (status === 200) return

    // The task's node has written the response, and a worker can write anything.
    const body = await readAll(stream.end()).catch(() => '')
    const sent = refusalOf(toClientError(status, body))
    const what = `${failureOf(this.#purpose)} task ${this.task.Name}`
    const why = [sent?.what.replace(what, '').replace(/^: /, ''), sent?.why]
      .filter(Boolean)
      .join(': ')
    const { remedy } = parseJsonObject(body) ?? {}
    const hint = wordRemedy(Object.values(sessionRemedies).find((it) => jsonEqual(it, remedy)))
    throw new ClientError({
      kind: 'refused',
      status,
      code: sent?.code ?? '',
      what,
      why: quote(why),
      hint,
    })
  }

  #lost(): ClientError {
    const { Name, NodeName } = this.task
    return refusal(
      503,
      `the connection to task ${Name} on node ${NodeName} was lost`,
      this.#socket.errored?.message ??
        'meshd on that node or on the manager stopped, the network failed, or the task or the user was removed',
      'check the nodes with `meshctl node ls`',
    )
  }
}

const refusal = (status: number, what: string, why: string, hint = ''): ClientError =>
  new ClientError({ kind: 'refused', status, code: '', what, why, hint })
