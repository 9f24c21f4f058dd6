// Requests the log of a service or a task, and saves it as a file.
import { LogFrameDecoder } from '#model/formats/log-frames.ts'
import { formatQuery } from '../../api-client/endpoint-call.ts'
import { readStream } from './api.ts'
import { parseLogFrame, type ShownLogLine } from './logic/activity.ts'

/** The largest download, counted as it arrives. Bounded, because the page holds it in memory. */
const maxDownloadBytes = 128 * 1024 * 1024

/** The log that the user has chosen. */
export interface ChosenLog {
  /** `/services/ID` or `/tasks/ID`. */
  readonly path: string
  /** The id of a removed task whose lines alone are wanted. Only its service's log has them. */
  readonly removedTask?: string | undefined
  /** Whether it is the log of one task that has ended, so that it gets no more lines. */
  readonly hasEnded: () => boolean
  /** How far the log reaches back. Null for all that the nodes have kept. */
  readonly maxAgeMs: number | null
  /** Returns the name of the task that wrote a line. */
  readonly sourceOf: (line: ShownLogLine) => string
}

/** Whether a line of a log's stream belongs to the chosen log. */
export const isChosenLine = ({ removedTask }: ChosenLog, { taskId }: ShownLogLine): boolean =>
  removedTask === undefined || taskId === removedTask

/** Returns the path and the query of a log's stream. */
export function logTarget(
  { path, maxAgeMs }: ChosenLog,
  more: Readonly<Record<string, string>> = {},
): string {
  const since = maxAgeMs === null ? undefined : new Date(Date.now() - maxAgeMs).toISOString()
  const query = { stdout: '1', stderr: '1', timestamps: '1', details: '1', since, ...more }
  return `${path}/logs${formatQuery(query)}`
}

/** Whether no task has written a line, as all their nodes confirm. */
export async function isLogEmpty(log: ChosenLog, signal: AbortSignal): Promise<boolean> {
  let isEmpty = true
  const onChunk = (): void => void (isEmpty = false)
  await readStream(logTarget(log, { tail: '1' }), signal, { hasHeartbeat: false, onChunk })
  return isEmpty
}

/**
 * Reads a whole log, and lets the browser save it.
 *
 * @throws Error with a message for the user, if the log breaks off or is too large. Nothing is saved then.
 */
export async function downloadLog(
  log: ChosenLog,
  fileName: string,
  signal: AbortSignal,
): Promise<void> {
  const decoder = new LogFrameDecoder()
  const lines: ShownLogLine[] = []
  let receivedBytes = 0
  const onChunk = (chunk: Uint8Array): void => {
    receivedBytes += chunk.length
    if (receivedBytes > maxDownloadBytes) {
      throw new Error(
        'It is too large for a browser. Choose a shorter time, or use `meshctl service logs`',
      )
    }
    for (const frame of decoder.decode(chunk)) lines.push(parseLogFrame(frame, Infinity))
  }
  await readStream(logTarget(log), signal, { hasHeartbeat: false, onChunk })

  const format = (line: ShownLogLine): string =>
    `${new Date(line.atMs).toJSON()} ${log.sourceOf(line)} ${line.text}\n`
  saveFile(
    fileName,
    lines
      .filter((line) => isChosenLine(log, line))
      .map(format)
      .join(''),
  )
}

function saveFile(name: string, text: string): void {
  const link = document.createElement('a')
  link.download = name
  link.href = URL.createObjectURL(new Blob([text], { type: 'text/plain' }))
  link.click()
  URL.revokeObjectURL(link.href)
}
