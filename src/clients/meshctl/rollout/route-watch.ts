// The last step of a deploy that waits: its routes must be served.
import { asData } from '#mesh/base/mesh-error.ts'
import type { ApiRouteOutage } from '#model/responses/extensions.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { acceptFlagsOf } from '../access/risk-texts.ts'
import { hasRouteLabels } from '../output/service-urls.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import { defaultTimeoutMs, nullIfTransient, type WaitOptions } from './wait.ts'

const maxListedRoutes = 5
/** A task that has listened on one port for this long is not expected to open another port. */
const maxSecondPortDelayMs = 30_000

/** Decides when the wait for the routes of converged services ends, and whether it has failed. */
export class RouteWatch {
  /** The error with which the command must end, once `poll` has returned true. */
  failure: CommandError | null = null
  readonly #session: Session
  readonly #options: WaitOptions
  readonly #printLine: (line: string) => void
  #deadlineMs: number | null = null
  /** The line that announced the current wait, or an empty string. */
  #waitLine = ''

  constructor(session: Session, options: WaitOptions, printLine: (line: string) => void) {
    this.#session = session
    this.#options = options
    this.#printLine = printLine
  }

  /**
   * Checks the routes of `services` once, and returns whether the wait has ended.
   *
   * @param submittedMs - The time from which `--timeout` counts. The default timeout counts from the
   *   first poll, because a canary may have taken hours.
   */
  async poll(services: readonly ApiService[], submittedMs: number): Promise<boolean> {
    const { client, io } = this.#session
    const { timeoutMs, isQuiet } = this.#options
    const ids = new Set(services.filter(hasRouteLabels).map(({ ID }) => ID))
    if (ids.size === 0) return true

    this.#deadlineMs ??=
      timeoutMs === null ? io.nowMs() + defaultTimeoutMs : submittedMs + timeoutMs
    const isOverdue = io.nowMs() >= this.#deadlineMs
    const request = client.call('GET /mesh/routes/outages')
    const all = await (isOverdue ? request : request.catch(nullIfTransient))
    if (all === null) return false

    const outages = all.filter((outage) => ids.has(outage.ServiceID) && !this.#isAllowed(outage))
    const failed = isOverdue ? outages : outages.filter((outage) => this.#isFinal(outage))
    if (failed.length > 0) {
      this.failure = outageError(failed)
      return true
    }

    // After a wait, one more poll gives the caller the tasks without their warnings of closed ports.
    const formerLine = this.#waitLine
    this.#waitLine = outages.length === 0 ? '' : `waiting for ${describeOutages(outages)}`
    if (outages.length === 0) return formerLine === ''
    if (this.#waitLine !== formerLine && !isQuiet) this.#printLine(this.#waitLine)
    return false
  }

  /** Whether an outranked route does not fail this command. */
  #isAllowed({ Cause, RiskIDs = [] }: ApiRouteOutage): boolean {
    const { acceptedRisks } = this.#options
    if (Cause !== 'outranked') return false
    return acceptedRisks === undefined || RiskIDs.some((id) => acceptedRisks.includes(id))
  }

  /** Whether waiting is of no use: the route is broken or outranked, or its tasks have long had the time to listen. */
  #isFinal({ Cause, UptimeMs = 0, FormerPort }: ApiRouteOutage): boolean {
    if (Cause !== 'no-listener') return true
    if (FormerPort !== undefined) return UptimeMs >= maxSecondPortDelayMs
    return UptimeMs >= Math.max(defaultTimeoutMs, this.#options.timeoutMs ?? 0)
  }
}

function describeOutages(outages: readonly ApiRouteOutage[]): string {
  const listed = outages
    .slice(0, maxListedRoutes)
    .map(({ Name, Problem }) => asData(`route ${Name}: ${Problem}`))
  const more = outages.length - listed.length
  return listed.join('; ') + (more > 0 ? `; and ${more} more` : '')
}

function outageError(outages: readonly ApiRouteOutage[]): CommandError {
  const names = [...new Set(outages.map(({ ServiceName }) => ServiceName))].join(', ')
  return new CommandError(exitCodes.error, {
    what:
      outages.length === 1
        ? `a route of ${names} is not served`
        : `${outages.length} routes of ${names} are not served`,
    why: describeOutages(outages),
    hint: hintFor(outages),
  })
}

function hintFor(outages: readonly ApiRouteOutage[]): string {
  const hints = [
    'the change stays in effect; see `meshctl route ls`, correct the cause, and deploy again',
  ]
  const { FormerPort } = outages.find((outage) => outage.FormerPort !== undefined) ?? {}
  if (FormerPort !== undefined) {
    hints.push(
      `The running tasks still serve at the former port ${FormerPort}, but their next restart takes the site down`,
    )
  }
  if (outages.some(({ Cause }) => Cause === 'no-listener')) {
    hints.push('If the port opens only later, as after an installer, --detach skips this check')
  }

  const riskIds = new Set(outages.flatMap(({ RiskIDs }) => RiskIDs?.[0] ?? []))
  if (riskIds.size > 0) {
    hints.push(
      `Without a priority the longer rule wins, so give one router a priority, or add ${acceptFlagsOf([...riskIds])}`,
    )
  }
  return hints.join('. ')
}
