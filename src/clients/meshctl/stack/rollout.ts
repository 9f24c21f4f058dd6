// Watches a release while the leader carries it out, and then waits until its services run and their routes are served.
import { nullIfNotFound } from '../../api-client/client-error.ts'
import { namespaceLabel } from '#model/docker.ts'
import { isGoingOn } from '#model/releases/release.ts'
import type { ReleaseProgress, StoredRelease } from '#model/responses/releases.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { RouteWatch } from '../rollout/route-watch.ts'
import { haveEnded, ServiceWait } from '../rollout/service-wait.ts'
import { maxOvertimeMs, nullIfTransient, pollUntil, type WaitOptions } from '../rollout/wait.ts'
import type { Session } from '../session/session.ts'
import { RestorePointLines } from './restore-point-lines.ts'
import type { RollBack } from './failed-deploy.ts'
import { reportOutcome, type WatchedService } from './rollout-outcome.ts'
import { StackWaitView, type RolloutRow } from './rollout-view.ts'

/** What a command waits for. */
export interface Rollout {
  readonly stack: string
  readonly number: StoredRelease['Number']
  /** The names of the services that must run at the end. */
  readonly names: readonly string[]
  readonly isRollback: boolean
  /** Present if a person may answer a pause with a rollback. */
  readonly rollBack?: RollBack
}

/** What a wait has seen by its end. */
interface RolloutResult {
  readonly release: ReleaseProgress | null
  readonly waits: readonly ServiceWait[]
}

/**
 * Waits for a release. `--timeout` applies to each service from its turn, and ends only the wait.
 *
 * @throws CommandError if the release has not succeeded, if a service does not run, or if a route is not served.
 */
export const watchRollout = (
  session: Session,
  rollout: Rollout,
  options: WaitOptions,
): Promise<RolloutResult> => new RolloutWatch(session, rollout, options).run()

/** Most services that a poll names in its query. */
const maxPolledByName = 25

class RolloutWatch {
  readonly #session: Session
  readonly #rollout: Rollout
  readonly #options: WaitOptions
  readonly #services: readonly WatchedService[]
  readonly #view: StackWaitView
  readonly #restorePoint: RestorePointLines
  /** The last report. Null before the first one, and without a release. */
  #release: ReleaseProgress | null = null
  /** When the last turn was seen. */
  #movedAtMs: number
  /** How many services the last poll has read. */
  #polledCount = 0

  constructor(session: Session, rollout: Rollout, options: WaitOptions) {
    this.#session = session
    this.#rollout = rollout
    this.#options = options
    this.#services = rollout.names.map((name) => ({ name, part: undefined, wait: null }))
    this.#view = new StackWaitView(session.io, options)
    this.#restorePoint = new RestorePointLines(this.#view, options.isQuiet)
    this.#movedAtMs = session.io.nowMs()
  }

  get #waits(): ServiceWait[] {
    return this.#services.flatMap(({ wait }) => wait ?? [])
  }

  /** Whether the leader has work left, and so has the deadlines. */
  get #isOpen(): boolean {
    if (this.#rollout.number === null) return false
    return this.#release === null || isGoingOn(this.#release) || this.#release.IsFinishing === true
  }

  async run(): Promise<RolloutResult> {
    const routes = new RouteWatch(this.#session, this.#options, (it) => this.#view.printLine(it))
    const poll = async (): Promise<boolean> => {
      await this.#readRelease().catch(nullIfTransient)
      const isRead = await this.#pollServices()
      const isOver = !this.#isOpen && this.#waits.every(({ isSettled }) => isSettled)
      await this.#view.show(
        this.#services.map((it) => this.#rowOf(it)),
        isOver,
      )
      return (isRead || this.#hasTimedOut()) && this.#hasEnded(routes)
    }
    const hasEnded = await pollUntil(this.#session.io, poll, () => this.#polledCount)

    if (hasEnded) {
      for (const it of this.#waits.flatMap((wait) => wait.volumeWarnings)) this.#view.warn(it)
    }
    this.#view.end()
    if (!hasEnded) throw this.#stoppedError(exitCodes.interrupted)

    const release = this.#release
    const hasFailure = this.#waits.some(({ failure }) => failure?.kind === 'timed-out')
    if (this.#isOpen && !hasFailure) throw this.#stoppedError(exitCodes.notConverged)
    const { stack, rollBack } = this.#rollout
    const outcome = { stack, release, services: this.#services, routes, rollBack }
    await reportOutcome(this.#session, outcome, this.#options)
    return { release, waits: this.#waits }
  }

  /** Reads the release, and begins the wait for each service whose turn has come. */
  async #readRelease(): Promise<void> {
    const { stack, number, isRollback } = this.#rollout
    const query = { number: number ?? 0 }
    if (number !== null) {
      this.#release = await this.#session.client.call('GET /mesh/releases/{}/progress', stack, {
        query,
      })
    }
    const point = this.#release?.RestorePoint
    if (point !== undefined && !isRollback) this.#restorePoint.show(point)

    const parts = new Map(this.#release?.Services.map((it) => [it.Name, it]))
    for (const service of this.#services) {
      const part = (service.part = parts.get(service.name))
      // With data, services restart that get no other spec.
      const isDue = part?.Action ? part.State !== undefined : !isRollback || !this.#isOpen
      if (service.wait !== null || !isDue) continue

      const change = isRollback ? 'rollback' : part?.Action ? 'update' : 'none'
      service.wait = new ServiceWait(this.#session, this.#options, { change, isDeploy: true })
      this.#movedAtMs = service.wait.startedMs
    }
  }

  #hasTimedOut(): boolean {
    const { timeoutMs } = this.#options
    if (this.#waits.some(({ failure }) => failure?.kind === 'timed-out')) return true
    const idleMs = this.#session.io.nowMs() - this.#movedAtMs
    return this.#isOpen && timeoutMs !== null && idleMs >= timeoutMs + 2 * maxOvertimeMs
  }

  async #hasEnded(routes: RouteWatch): Promise<boolean> {
    if (this.#isOpen) return this.#hasTimedOut()
    const { State = 'succeeded', IsNewest = true } = this.#release ?? {}
    return State !== 'succeeded' || !IsNewest || haveEnded(this.#waits, routes)
  }

  /**
   * Polls the services, and returns whether the cluster has answered. While the release goes on, it leaves out the
   * unchanged ones that have settled, so that its cost follows the change. The last poll has all.
   */
  async #pollServices(): Promise<boolean> {
    const watched = this.#services.filter(({ wait }) => wait?.failure === null)
    const busy = watched.filter(({ part, wait }) => part?.Action !== undefined || !wait?.isSettled)
    const isFew = this.#isOpen && busy.length <= Math.min(maxPolledByName, watched.length / 2)
    const polled = isFew ? busy : watched

    const read = polled.length > 0 ? this.#read(polled, isFew) : Promise.resolve(true)
    const isRead = await read.catch(nullIfNotFound).catch(nullIfTransient)
    for (const { name, part, wait } of polled) {
      const isOverdue = part?.State === 'overdue' || this.#isTimeoutOf(name)
      if (wait?.failure === null && isOverdue) {
        wait.fail('timed-out', this.#view.timeoutError(name, wait))
      }
      await wait?.checkTime((timeoutMs) =>
        this.#isOpen && this.#options.timeoutMs === null
          ? null
          : this.#view.timeoutError(name, wait, timeoutMs),
      )
    }
    return isRead === true
  }

  #isTimeoutOf(name: string): boolean {
    const { Code, Service } = this.#release?.Cause ?? {}
    return Code === 'timeout' && Service === name
  }

  /** Reads services of the stack in three requests, and gives each wait its part. */
  async #read(polled: readonly WatchedService[], isByName: boolean): Promise<true> {
    const { client } = this.#session
    const label = [`${namespaceLabel}=${this.#rollout.stack}`]
    const services = await client.services({
      label,
      ...(isByName && { name: polled.map((it) => it.name) }),
    })
    const filters = { label, ...(isByName && { service: services.map(({ ID }) => ID) }) }
    const [tasks, current] = await Promise.all([
      client.call('GET /tasks', { query: { filters } }),
      client.call('GET /tasks', { query: { filters: { ...filters, '_up-to-date': ['true'] } } }),
    ])
    this.#polledCount = services.length

    const tasksByService = Map.groupBy(tasks, ({ ServiceID }) => ServiceID)
    const currentByService = Map.groupBy(current, ({ ServiceID }) => ServiceID)
    const { Code, Service: culprit } = this.#release?.Cause ?? {}
    for (const { name, wait } of polled) {
      const service = services.find(({ Spec }) => Spec.Name === name)
      if (service === undefined) {
        const what = `service ${name} was removed during the deployment`
        wait?.fail('removed', new CommandError(exitCodes.notFound, { what }))
        continue
      }

      // A failed job soon has its earlier spec, which asks for no run.
      if (Code === 'job' && culprit === name) wait?.awaitLatestRun(service)
      await wait?.observe({
        service,
        tasks: tasksByService.get(service.ID) ?? [],
        current: currentByService.get(service.ID) ?? [],
      })
    }
    return true
  }

  #rowOf({ name, part, wait }: WatchedService): RolloutRow {
    const isSkipped = wait === null && this.#release !== null && this.#release.State !== 'deploying'
    return { name, wait, isSkipped, awaited: part?.Awaited ?? [] }
  }

  #stoppedError(exitCode: CommandError['exitCode']): CommandError {
    const { stack, number } = this.#rollout
    if (!this.#isOpen) return new CommandError(exitCode, { what: 'stopped waiting' })
    return new CommandError(exitCode, {
      what: `stopped waiting; release ${number} continues in the background`,
      why: this.#release?.Cause?.Reason,
      hint: `see how it ends with \`meshctl stack history ${stack}\``,
    })
  }
}
