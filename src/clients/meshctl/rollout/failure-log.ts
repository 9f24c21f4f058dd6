// The program's own output for a failed deploy. In a CI job, nobody can type `service logs` next.
import { printable } from '#mesh/base/mesh-error.ts'
import type { ApiTask } from '#model/responses/objects.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { shortId } from '../output/format.ts'
import { toCommandError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

const maxLines = 20
/** How far back the start of the last burst is looked for, and how many of its first lines are shown. */
const maxReadLines = 500
const maxFirstLines = 10
/** Lines with at most this pause between them form a burst, as those of a backtrace do. */
const maxBurstPauseMs = 100
const maxLineLength = 1_000
const maxLogBytes = 1024 * 1024
/** Longest wait for a log. Bounded, because the task may have failed together with its node. */
const readTimeoutMs = 10_000

/** Keeps the end of the log of a service's first task that fails or never becomes ready. */
export class FailureLog {
  readonly #session: Session
  #failedText: string | null = null
  #unready: ApiTask | undefined

  constructor(session: Session) {
    this.#session = session
  }

  /**
   * Takes the tasks that the command waits for, oldest first. The log of a failed task is read at
   * once, because a crash loop soon pushes that task out of the history.
   */
  async observe(tasks: readonly ApiTask[]): Promise<void> {
    this.#unready = tasks.find(isUnready)
    const failed = tasks.find(hasEndedEarly)
    if (failed !== undefined) this.#failedText ??= await this.#read(failed)
  }

  /** Prints the log of the task that has failed, or else of a task that is not ready. */
  async print(): Promise<void> {
    if (this.#failedText === null) return this.printUnready()
    this.#session.io.err(this.#failedText)
  }

  /** Prints the log of a task that is not ready, if there is such a task. */
  async printUnready(): Promise<void> {
    if (this.#unready !== undefined) this.#session.io.err(await this.#read(this.#unready))
  }

  async #read({ ID, ServiceName }: ApiTask): Promise<string> {
    const subject = `task ${shortId(ID)} of ${ServiceName}`
    try {
      const lines = await readLastLines(this.#session, ID)
      return lines.length === 0 ? '' : `last output of ${subject}:\n${formatExcerpt(lines)}`
    } catch (error) {
      return `warning: cannot read the output of ${subject}: ${printable(toCommandError(error).message)}\n`
    }
  }
}

/** Whether a task has failed, or has exited with code 0 although it belongs to no job. */
const hasEndedEarly = ({ Status: { State }, JobIteration, StopCause }: ApiTask): boolean =>
  State === 'failed' ||
  StopCause === 'timed-out' ||
  (State === 'complete' && JobIteration === undefined && StopCause === undefined)

/** Whether a task was started, but has not become healthy, opened its ports or finished its job. */
function isUnready({ Status, RunningAt, JobIteration }: ApiTask): boolean {
  if (Status.State === 'running') {
    return JobIteration !== undefined || Status.Cause?.Code === 'ports-closed'
  }
  return Status.State === 'starting' || (Status.State === 'shutdown' && RunningAt === undefined)
}

interface TimedLine {
  /** NaN if the line has no timestamp. */
  readonly atMs: number
  readonly text: string
}

/** Formats the last lines, after the first lines of their burst. Ruby and Java name the error above a long backtrace. */
function formatExcerpt(lines: readonly TimedLine[]): string {
  const tailStart = Math.max(0, lines.length - maxLines)
  const burstStart = lines.findLastIndex(
    ({ atMs }, at) => !(atMs - (lines[at - 1]?.atMs ?? -Infinity) <= maxBurstPauseMs),
  )
  const before = lines.slice(burstStart, tailStart)
  const omitted = before.length - maxFirstLines

  // The prefix keeps a task from writing a line that looks like meshctl's own advice.
  const quote = ({ text }: TimedLine): string => `  | ${printable(text.slice(0, maxLineLength))}\n`
  return [
    ...before.slice(0, maxFirstLines).map(quote),
    omitted > 0 ? `  … ${omitted} more\n` : '',
    ...lines.slice(tailStart).map(quote),
  ].join('')
}

async function readLastLines({ client, io }: Session, id: string): Promise<TimedLine[]> {
  using limit = deadline(systemClock, readTimeoutMs)
  // Without a terminal, the lines go to a log that strangers may read. Some CI runners give a job a terminal.
  const masked = !io.isTerminal || Boolean(io.env['CI'])
  const options = { tail: `${maxReadLines}`, timestamps: true, masked }
  const chunks: Uint8Array[] = []
  let bytes = 0
  for await (const { message } of client.logs({ kind: 'task', id }, options, limit.signal)) {
    chunks.push(message)
    bytes += message.length
    // The end of the log counts most, so the oldest chunks make room.
    while (bytes > maxLogBytes && chunks.length > 1) bytes -= chunks.shift()?.length ?? 0
  }

  const output = Buffer.concat(chunks).toString().trimEnd()
  return (output === '' ? [] : output.split(/\r?\n/)).map((line) => {
    const [stamp = ''] = /^\d{4}-\S+Z ?/.exec(line) ?? []
    return { atMs: Date.parse(stamp.trim()), text: line.slice(stamp.length) }
  })
}
