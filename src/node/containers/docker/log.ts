import type Docker from 'dockerode'
import type { LogLine, LogQuery } from '#model/container-status.ts'
import { toEngineFault, type DockerCalls } from './calls.ts'
import { lastLineOfLog } from './container-state.ts'
import { dial, type Modem } from './docker-client.ts'
import { parseDockerLog } from './log-stream.ts'

/** The container whose log is read. */
export interface DockerLogSource {
  readonly container: Docker.Container
  readonly isTerminal: boolean
  readonly calls: DockerCalls
  readonly signal: AbortSignal
  /** The time of the client's request, in the format of `LogLine.at`. */
  readonly openedAt: string
}

/** Returns the last line of a container's log, or null if it has none. It throws as `DockerCalls.run`. */
export async function readLastLine(
  source: Omit<DockerLogSource, 'openedAt'>,
): Promise<string | null> {
  // More than one line is read, because Docker may interleave stdout and stderr out of order.
  const query = { stdout: true, stderr: true, follow: false, tail: 5, since: null, until: null }
  return lastLineOfLog(await Array.fromAsync(readDockerLogOnce(source, query)))
}

/**
 * Reads a container's log from Docker.
 *
 * Docker ends a followed log as soon as the container exits, often before it has sent the last
 * lines; a final line without a newline is lost about half the time. So the end of a followed log
 * is read with a second request.
 */
export async function* openDockerLog(
  source: DockerLogSource,
  query: LogQuery,
): AsyncGenerator<LogLine> {
  if (!query.follow) return yield* readDockerLogOnce(source, query)
  const delivered = new LogDeduplicator()
  for await (const line of readDockerLogOnce(source, query)) {
    delivered.add(line)
    yield line
  }
  const remainder = delivered.resumeQuery(query, source.openedAt)
  for await (const line of readDockerLogOnce(source, remainder)) {
    if (!delivered.consume(line)) yield line
  }
}

/**
 * Reads the log with a single request.
 *
 * @throws MeshError with an `engine/…` code if the request fails.
 */
async function* readDockerLogOnce(
  { container, isTerminal, calls, signal }: Omit<DockerLogSource, 'openedAt'>,
  query: LogQuery,
): AsyncGenerator<LogLine> {
  const { stdout, stderr, follow, tail, since, until } = query
  const options = {
    stdout,
    stderr,
    follow,
    timestamps: true,
    details: true,
    ...(tail !== null && { tail }),
    ...(since !== null && { since: dockerTime(since) }),
    ...(until !== null && { until: dockerTime(until) }),
  }
  const closing = new AbortController()
  const stream = await calls.run((opening) =>
    openStream(container, options, AbortSignal.any([signal, closing.signal, opening])),
  )
  try {
    yield* parseDockerLog(follow ? stream : withChunkTimeout(stream, calls), isTerminal)
  } catch (error) {
    throw toEngineFault(error)
  } finally {
    closing.abort()
  }
}

/**
 * Applies the call timeout to each chunk. A log that is not followed pauses only if Docker hangs.
 */
async function* withChunkTimeout(
  stream: AsyncIterable<Buffer>,
  calls: DockerCalls,
): AsyncGenerator<Buffer> {
  const chunks = stream[Symbol.asyncIterator]()
  for (;;) {
    const { done, value } = await calls.run(() => chunks.next())
    if (done === true) return
    yield value
  }
}

/**
 * Requests a container's log as a stream. It replaces dockerode's `logs`, which buffers the entire
 * log unless it is followed.
 */
function openStream(
  container: Docker.Container,
  options: object,
  abortSignal: AbortSignal,
): Promise<AsyncIterable<Buffer>> {
  const call = {
    path: `/containers/${container.id}/logs?`,
    method: 'GET',
    isStream: true,
    statusCodes: { 200: true, 404: 'no such container', 500: 'server error' },
    options,
    abortSignal,
  } as const
  return dial(container.modem as Modem, call) as Promise<AsyncIterable<Buffer>>
}

/** Converts a `LogLine.at` timestamp to Docker's format: Unix seconds with nine decimals. */
const dockerTime = (at: string): string =>
  `${Date.parse(`${at.slice(0, 19)}Z`) / 1000}.${at.slice(20, 29)}`

/** Maximum number of lines by which Docker may store stdout and stderr out of timestamp order. */
const maxDisorder = 32

/**
 * Remembers the last lines that a reader received, so that a second request can resume the log
 * without duplicates.
 */
export class LogDeduplicator {
  /**
   * The most recently delivered lines. The messages of one long line share a timestamp, and one
   * entry.
   */
  #lines: { readonly at: string; readonly stream: LogLine['stream']; messages: number }[] = []
  #count = 0

  add({ at, stream }: LogLine): void {
    const same = this.#lines.findLast((line) => line.at === at && line.stream === stream)
    if (same !== undefined) {
      same.messages++
      return
    }
    this.#count++
    this.#lines.push({ at, stream, messages: 1 })
    if (this.#lines.length > 2 * maxDisorder) this.#lines.shift()
  }

  /**
   * Returns a query for the lines that `query` has not delivered. It overlaps the delivered ones.
   */
  resumeQuery(query: LogQuery, openedAt: string): LogQuery {
    const { tail } = query
    const isEmpty = this.#count === 0
    const since = isEmpty && tail === 0 ? openedAt : this.#since()
    return {
      ...query,
      follow: false,
      tail: isEmpty && tail !== 0 ? tail : null,
      since: later(since, query.since),
    }
  }

  /** Returns true if the message was delivered before, once for each time that it was. */
  consume({ at, stream }: LogLine): boolean {
    const same = this.#lines.find((line) => line.at === at && line.stream === stream)
    return same !== undefined && same.messages-- > 0
  }

  /**
   * Returns the timestamp from which to resume the log. If entries were dropped, it is late enough
   * that no dropped line is read again.
   */
  #since(): string | null {
    const times = this.#lines.map(({ at }) => at).toSorted()
    const isComplete = this.#count === times.length
    return times[isComplete ? 0 : maxDisorder] ?? null
  }
}

const later = (one: string | null, other: string | null): string | null =>
  one === null || (other !== null && other > one) ? other : one
