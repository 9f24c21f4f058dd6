import type { TapPhases, TappedRequest } from '#model/responses/tap.ts'

/** The name and the field of each phase, in the order in which a request passes them. */
export const phaseFields: readonly (readonly [name: string, field: keyof TapPhases])[] = [
  ['guards', 'GuardsMs'],
  ['wait', 'WaitMs'],
  ['connect', 'ConnectMs'],
  ['answer', 'AnswerMs'],
  ['send', 'SendMs'],
]

/** The shortest phase that a line names. */
const minShownPhaseMs = 100

/** Formats a duration as `0.4ms`, `120ms` or `1.25s`. */
export function formatElapsed(ms: number): string {
  if (ms >= 1000) return `${(ms / 1000).toFixed(2)}s`
  return `${ms.toFixed(ms < 10 ? 1 : 0)}ms`
}

/** Formats a time as `15:04:05`, or as `2026-01-02T15:04:05`, which `--since` and `--until` accept. */
function formatLocalTime(time: Date, hasDate: boolean): string {
  const local = new Date(time.getTime() - time.getTimezoneOffset() * 60_000)
  return local.toISOString().slice(hasDate ? 0 : 11, 19)
}

/**
 * Formats a request as one line, with its local time. The line says who answered and what was unusual,
 * so that an ordinary request fits a terminal. `--format` has the other fields.
 *
 * @param hasDateAndId - For a look-up, whose requests may be days old.
 */
export function formatRequest(request: TappedRequest, hasDateAndId = false): string {
  const { Status, Method, Host, Path, Task, Reason, Retries, SlowestGuard } = request
  const time = formatLocalTime(new Date(request.Time), hasDateAndId)
  const duration = formatElapsed(request.DurationMs).padStart(6)
  const client = request.Caller || request.Client

  const phases = phaseFields
    .filter(([, field]) => request[field] >= minShownPhaseMs)
    .map(([name, field]) => {
      const guard = field === 'GuardsMs' && SlowestGuard !== '' ? `(${SlowestGuard})` : ''
      return `${name}=${formatElapsed(request[field])}${guard}`
    })
  const isUnusual = Reason !== '' || request.IsFailed || hasDateAndId
  const details = Object.entries({
    middleware: request.Middleware,
    reason: Reason && JSON.stringify(Reason),
    retries: Retries === 0 ? '' : String(Retries),
    task: Task,
    service: Task === '' && request.Middleware === '' ? request.Service : '',
    node: isUnusual ? request.TaskNode : '',
    via: isUnusual && request.Node !== request.TaskNode ? request.Node : '',
    id: hasDateAndId ? request.RequestID : '',
  }).flatMap(([name, value]) => (value === '' ? [] : `${name}=${value}`))

  const start = `${time} ${Status} ${duration} ${client} ${Method || '-'} ${Host + Path || '-'}`
  return [start, ...phases, ...details].join(' ')
}
