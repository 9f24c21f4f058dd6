import type Docker from 'dockerode'
import type { LogLine, LogQuery } from '../../model/container-status.ts'
import { faultOf, type DockerCalls } from './calls.ts'
import type { Modem } from './docker-client.ts'
import { RecentLines } from './log-dedup.ts'
import { readDockerLog } from './log-stream.ts'

export interface DockerLogSource {
  readonly container: Docker.Container
  readonly isTerminal: boolean
  readonly calls: DockerCalls
  readonly signal: AbortSignal
  /** When the reader came, written like `LogLine.at`. */
  readonly openedAt: string
}

/**
 * Docker ends a log that it follows as soon as the container ends, often before it has sent the last
 * lines; one that has no line end is lost every other time. So the end is read once more.
 */
export async function* openDockerLog(
  source: DockerLogSource,
  query: LogQuery,
): AsyncGenerator<LogLine> {
  if (!query.follow) return yield* readDockerLogOnce(source, query)
  const recent = new RecentLines()
  for await (const line of readDockerLogOnce(source, query)) {
    recent.add(line)
    yield line
  }
  for await (const line of readDockerLogOnce(source, recent.rest(query, source.openedAt))) {
    if (!recent.take(line)) yield line
  }
}

/** Reads the log with a single request. */
export async function* readDockerLogOnce(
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
    yield* readDockerLog(follow ? stream : inTime(stream, calls), isTerminal)
  } catch (error) {
    throw faultOf(error)
  } finally {
    closing.abort()
  }
}

/** What there is comes at once, unless Docker hangs. */
async function* inTime(stream: AsyncIterable<Buffer>, calls: DockerCalls): AsyncGenerator<Buffer> {
  const chunks = stream[Symbol.asyncIterator]()
  for (;;) {
    const { done, value } = await calls.run(() => chunks.next())
    if (done === true) return
    yield value
  }
}

/** As dockerode's own `logs`, which reads a log that is not followed into memory, whole. */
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
  return new Promise((resolve, reject) => {
    const modem = container.modem as Modem
    modem.dial(call, (error, stream) => {
      if (error instanceof Error) reject(error)
      else resolve(stream as AsyncIterable<Buffer>)
    })
  })
}

/** Docker takes seconds since 1970, with nine decimals. */
const dockerTime = (at: string): string =>
  `${Date.parse(`${at.slice(0, 19)}Z`) / 1000}.${at.slice(20, 29)}`
