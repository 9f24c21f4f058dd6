// The protocol with which a manager reads logs from another node. The response has one JSON object
// per line. Its `text` is Latin-1, one character per byte, because programs can print any bytes. An
// empty line is a heartbeat.
import type { ServerResponse } from 'node:http'
import { pipeline, type Readable } from 'node:stream'
import split from 'split2'
import * as z from 'zod'
import { isId } from '#mesh/base/ids.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { badRequest } from '../server/api-error.ts'
import { closingSignal, writeChunk } from '../server/streaming.ts'
import type { TaskLine, TaskLog } from './log-source.ts'
import { LocalLog } from './local-log.ts'
import { LogMerge } from './log-merge.ts'
import { parseLogQuery } from './log-query.ts'

/**
 * Maximum number of tasks whose logs one request may ask a node for. It bounds the length of the
 * URL, which lists the tasks.
 */
export const maxTasksPerRequest = 64
/**
 * Time that a line waits for older lines of other tasks. It is short, because all lines come from
 * the same engine.
 */
const reorderWindowMs = 100
const heartbeatMs = 5_000

/**
 * `GET /mesh/logs`: the merged logs of tasks on this node. Workers serve it too. As on every
 * endpoint, the only peers that may call it are managers.
 *
 * @throws ApiError 400 if the request names too many tasks.
 */
export const nodeLogs: ApiHandler<'GET /mesh/logs'> = async (context, { req, res, query }) => {
  const logQuery = parseLogQuery(query)
  const tasks = query.getAll('task').map(parseTaskLog)
  if (tasks.length > maxTasksPerRequest) {
    throw badRequest(`more than ${maxTasksPerRequest} tasks in one request`)
  }

  context.streams.acquire(res)
  const { clock } = context.deps
  const signal = closingSignal(req, res)
  res.writeHead(200, { 'content-type': contentType })
  const stopHeartbeat = clock.every(heartbeatMs, () => sendHeartbeat(res))
  try {
    sendHeartbeat(res)
    const merge = new LogMerge(clock, logQuery.follow ? reorderWindowMs : Infinity)
    for (const log of tasks) merge.add(new LocalLog(log, logQuery, context.deps).read(signal))
    merge.complete()
    for await (const line of merge.lines()) {
      if (!(await writeChunk(res, encodeLine(line)))) break
    }
    res.end()
  } finally {
    stopHeartbeat()
  }
}

/** Writes an empty line as a heartbeat, unless earlier output is still unsent. */
function sendHeartbeat(res: ServerResponse): void {
  if (!res.writableNeedDrain && !res.destroyed) res.write(heartbeatLine)
}

const contentType = 'application/vnd.meshd.log-lines'
const heartbeatLine = '\n'

const maxLineLength = 4 * 1024 * 1024

const lineSchema = z.object({
  task: z.string().refine(isId),
  at: z.string().length(30),
  stream: z.enum(['stdout', 'stderr', 'note']),
  attributes: z.string(),
  text: z.string(),
})

const encodeLine = (line: TaskLine): string =>
  `${JSON.stringify({ ...line, text: Buffer.from(line.text).toString('latin1') })}\n`

/**
 * Decodes a response of `nodeLogs`. A heartbeat yields null.
 *
 * @throws Error if the response is cut off, or if a line is malformed or too long.
 */
export async function* decodeLines(response: Readable): AsyncGenerator<TaskLine | null> {
  // The pipeline's errors surface through the iterator.
  const lines = pipeline(response, split('\n', { maxLength: maxLineLength }), () => {})
  for await (const line of lines as AsyncIterable<string>) {
    yield line === '' ? null : decodeLine(line)
  }
}

function decodeLine(text: string): TaskLine {
  const line = lineSchema.parse(JSON.parse(text))
  return { ...line, text: Buffer.from(line.text, 'latin1') }
}

/** Formats a `task` parameter: `<task id>`, or `<task id>@<time>@<count>` to resume. */
export const formatTaskLog = ({ task, position }: TaskLog): string =>
  position === null ? task : `${task}@${position.at}@${position.count}`

function parseTaskLog(text: string): TaskLog {
  const [task = '', at, count = ''] = text.split('@')
  if (isId(task) && at === undefined) return { task, position: null }
  if (isId(task) && at?.length === 30 && /^\d{1,9}$/.test(count)) {
    return { task, position: { at, count: Number(count) } }
  }
  throw badRequest(`invalid task ${JSON.stringify(text)}`)
}
