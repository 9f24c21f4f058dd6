// Submits the services of a plan in the order of their dependencies, and waits for them.
import { nullIfNotFound, refusalOf, retryOutOfSequence } from '../../api-client/client-error.ts'
import { namespaceLabel, taskStates } from '#model/docker.ts'
import { isJob } from '#model/jobs/job.ts'
import type { WriteResult } from '#model/responses/objects.ts'
import { stepsOrderedByLeader } from '../../compose/stack/early-stops.ts'
import type { ServiceStep } from '../../compose/stack/plan.ts'
import type { ServiceDependency } from '../../compose/stack/stack.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import { ReleaseWatch } from '../rollout/release-watch.ts'
import { RouteWatch } from '../rollout/route-watch.ts'
import { haveEnded, ServiceWait, type ServiceState } from '../rollout/service-wait.ts'
import { nullIfTransient, pollUntil, type WaitOptions } from '../rollout/wait.ts'
import { printUrls } from '../output/service-urls.ts'
import { maxStartWaitMs } from '../service/stop-order.ts'
import type { Session } from '../session/session.ts'
import { StackWaitView, type RolloutRow } from './rollout-view.ts'
import { termsOfStep } from './deploy-terms.ts'
import { verdictOf, type DeployedMember } from './failed-deploy.ts'
import {
  isPending,
  isServiceUpdate,
  isSettled,
  isWatched,
  skipPending,
  waitsOf,
  type RolloutEntry,
  type SubmittedEntry,
} from './rollout-entries.ts'
import { findPaused, reportOutcome } from './rollout-outcome.ts'
import { RestorePointWatch } from './restore-point-watch.ts'
import { hasOldManager, isOvertaken } from './ticket.ts'

/** How to roll out a stack. The timeout applies to each service from its submission. */
export interface RolloutOptions extends WaitOptions {
  /**
   * Whether the rollout ends once all services are submitted. It still waits for the conditions of
   * `depends_on`.
   */
  readonly isDetached: boolean
  /** The `DeployTerms.ID`. Null if a failure follows Swarm's rules. */
  readonly deployId: string | null
  readonly hasPruned: boolean
  /** The `X-Registry-Auth` value to submit with each service, by service name. */
  readonly registryAuths: ReadonlyMap<string, string | null>
  /** The deploy's fencing token. */
  readonly fence: string
}

/**
 * Creates or updates a stack's services in the order of their dependencies, and waits for them. After a
 * failed update or job, it waits until the leader has taken the deploy back.
 *
 * @throws CommandError for the first service that failed, after printing the other failures, or if
 *   a route of the stack is not served.
 */
export const rollOut = (
  session: Session,
  stack: string,
  steps: readonly ServiceStep[],
  options: RolloutOptions,
): Promise<void> => new Rollout(session, stack, withIndirectDependencies(steps), options).run()

/** The filter for the services of a poll. Without ids, it has the whole stack. */
interface ServiceSelection {
  readonly id?: string[]
}

/** Most services that a poll names in its query. */
const maxPolledById = 25

const keyOf = ({ service, condition, isRequired }: ServiceDependency): string =>
  `${service} ${condition} ${isRequired}`

/**
 * Adds to each step the changed services that it depends on through unchanged services. An
 * unchanged service waits for nothing, so its dependents must wait in its place.
 */
function withIndirectDependencies(steps: readonly ServiceStep[]): ServiceStep[] {
  const byName = new Map(steps.map((step) => [step.spec.Name, step]))
  const isUnchanged = ({ service }: ServiceDependency): boolean =>
    byName.get(service)?.action === 'keep'
  return steps.map((step) => {
    const reached = new Map(step.dependencies.map((each) => [keyOf(each), each]))
    for (const outer of reached.values()) {
      if (!isUnchanged(outer)) continue
      for (const inner of byName.get(outer.service)?.dependencies ?? []) {
        const indirect = { ...inner, isRequired: outer.isRequired && inner.isRequired }
        reached.getOrInsert(keyOf(indirect), indirect)
      }
    }
    const dependencies = [...reached.values()].filter(
      (each) => step.dependencies.includes(each) || !isUnchanged(each),
    )
    return { ...step, dependencies }
  })
}

class Rollout {
  readonly #session: Session
  readonly #stack: string
  readonly #options: RolloutOptions
  readonly #entries: ReadonlyMap<string, RolloutEntry>
  readonly #routeWarnings: [RolloutEntry, warning: string, problem: string][] = []
  readonly #view: StackWaitView
  readonly #restorePoint: RestorePointWatch
  /** The services that are submitted at once, and that the leader starts in order. */
  #ordered: readonly RolloutEntry[] = []
  /** The services that have a part in this deploy, as of the last poll. */
  #members: readonly DeployedMember[] = []
  /** How many services the last poll has read. */
  #polledCount = 0

  constructor(
    session: Session,
    stack: string,
    steps: readonly ServiceStep[],
    options: RolloutOptions,
  ) {
    this.#session = session
    this.#stack = stack
    this.#options = options
    this.#entries = new Map(
      steps.map((step) => [step.spec.Name, { step, id: step.id, wait: null, blockedBy: null }]),
    )
    this.#view = new StackWaitView(session.io, options)
    this.#restorePoint = new RestorePointWatch(session, stack, this.#view, options)
  }

  async run(): Promise<void> {
    const { io, client } = this.#session
    const entries = [...this.#entries.values()]
    const routes = new RouteWatch(this.#session, this.#options, (it) => this.#view.printLine(it))
    const restorePoint = this.#restorePoint
    const steps = entries.map(({ step }) => step)
    this.#ordered = await this.#findOrdered(steps)
    await restorePoint.begin(steps, this.#options.fence)

    const poll = async (): Promise<boolean> => {
      if (restorePoint.point?.Phase !== 'ready') await restorePoint.poll()
      if (restorePoint.isAborted || verdictOf(this.#members) !== null) skipPending(entries)
      for (const entry of entries) await this.#advance(entry)
      const isSubmitted = !entries.some(isPending)
      if (this.#options.isDetached && isSubmitted) return true

      await this.#poll(entries)
      const rows = entries.map((entry) => this.#rowOf(entry))
      await this.#view.show(rows, entries.every(isSettled))
      return this.#hasEnded(entries, routes)
    }
    const hasEnded = await pollUntil(io, poll, () => this.#polledCount)
    if (!hasEnded) throw this.#interrupted(entries)

    await restorePoint.poll()
    await this.#printRouteWarnings()
    for (const wait of waitsOf(entries)) for (const it of wait.volumeWarnings) this.#view.warn(it)
    this.#view.end()
    const outcome = { stack: this.#stack, entries, members: this.#members, restorePoint, routes }
    await reportOutcome(this.#session, outcome, this.#options)

    const { isDetached, isQuiet } = this.#options
    if (isDetached || isQuiet) return
    io.out(`stack ${this.#stack} converged\n`)
    const nodes = await client.call('GET /nodes')
    const deployed = waitsOf(entries).flatMap(({ state }) =>
      state === null ? [] : { service: state.service, tasks: state.convergence.progress.tasks },
    )
    await printUrls(this.#session, deployed, nodes)
  }

  /** Finds the services that the leader is to start in order. A leader of 1.3 would start them at once. */
  async #findOrdered(steps: readonly ServiceStep[]): Promise<RolloutEntry[]> {
    const ordered = this.#options.deployId === null ? [] : stepsOrderedByLeader(steps)
    if (ordered.length === 0 || (await hasOldManager(this.#session))) return []
    return ordered.flatMap(({ spec }) => this.#entries.get(spec.Name) ?? [])
  }

  async #hasEnded(entries: readonly RolloutEntry[], routes: RouteWatch): Promise<boolean> {
    // Its visitors wait for the answer.
    if (findPaused(entries) !== undefined) return true
    const waits = waitsOf(entries)
    const hasGivenUp = waits.some(({ failure }) => failure?.kind === 'timed-out')
    if (verdictOf(this.#members) === 'deciding' && !hasGivenUp) return false
    return !entries.some(isPending) && haveEnded(waits, routes)
  }

  /**
   * Prints the API's warnings about routes that still hold at the end of the rollout. A later
   * service of the stack may have defined a missing middleware.
   */
  async #printRouteWarnings(): Promise<void> {
    if (this.#routeWarnings.length === 0) return
    const routers = await this.#session.client.call('GET /mesh/routes')
    for (const [{ step }, warning, problem] of this.#routeWarnings) {
      const problems = routers.flatMap(({ ServiceName, Problems }) =>
        ServiceName === step.spec.Name ? Problems : [],
      )
      if (problems.includes(problem)) {
        this.#view.warn(`${step.spec.Name}: ${warning}`)
      }
    }
  }

  /** Submits a service if its dependencies allow it. Those that the leader orders wait only for all others. */
  async #advance(entry: RolloutEntry): Promise<void> {
    if (!isPending(entry)) return
    const group = this.#ordered.includes(entry) ? this.#ordered : [entry]
    const dependencies = group
      .flatMap(({ step }) => (step.action === 'keep' ? [] : step.dependencies))
      .filter(({ service }) => !group.some(({ step }) => step.spec.Name === service))
    let blockedBy = dependencies.find((each) => this.#check(each) === 'failed')?.service ?? null
    if (blockedBy === null && dependencies.some((each) => this.#check(each) !== 'met')) return

    for (const member of group) {
      member.blockedBy = blockedBy
      if (blockedBy === null) await this.#start(member)
      if (member.wait?.failure) blockedBy = member.step.spec.Name
    }
  }

  /** Submits a service, and begins the wait for it. */
  async #start(entry: RolloutEntry): Promise<void> {
    const release = new ReleaseWatch(this.#session, this.#options)
    let rejection: CommandError | null = null
    try {
      const result = await this.#submit(entry)
      await this.#readSubmitted(entry, release).catch(nullIfTransient)
      this.#noteWarnings(entry, result)
    } catch (error) {
      if (isOvertaken(error)) throw error
      const { exitCode, text } = toCommandError(error)
      const what = `service ${entry.step.spec.Name}: ${text.what}`
      rejection = new CommandError(exitCode, { ...text, what })
    }

    const change = entry.step.action === 'keep' ? 'none' : 'update'
    entry.wait = new ServiceWait(this.#session, this.#options, { change, isDeploy: true }, release)
    if (rejection !== null) entry.wait.fail('rejected', rejection)
  }

  /** Reads a service back at once, before an overlapping deploy or a rollback can replace its spec. */
  async #readSubmitted({ step, id }: RolloutEntry, release: ReleaseWatch): Promise<void> {
    if (step.action === 'keep' || this.#options.isDetached) return
    await release.observe(await this.#session.client.call('GET /services/{}', id), [])
  }

  /** Prints the API's warnings about a service. Those about its routes are kept for the end. */
  #noteWarnings(entry: RolloutEntry, { Warnings, WarningCodes }: WriteResult): void {
    for (const warning of Warnings ?? []) {
      const coded = WarningCodes?.find(({ Text }) => Text === warning)
      // The deploy has reported pushed images with its plan.
      if (coded?.Code === 'pushed-image') continue
      if (coded?.Code === 'unknown-caller' && this.#defines(coded.Caller)) continue
      if (coded?.Code === 'route-problem') this.#routeWarnings.push([entry, warning, coded.Problem])
      else this.#view.warn(`${entry.step.spec.Name}: ${warning}`)
    }
  }

  /** Whether the stack's files have a service with this short name. */
  #defines(name: string): boolean {
    return [...this.#entries.values()].some(
      ({ step }) => step.spec.Name === `${this.#stack}_${name}`,
    )
  }

  #check({ service, condition, isRequired }: ServiceDependency): 'met' | 'waiting' | 'failed' {
    const entry = this.#entries.get(service)
    if (entry === undefined) return 'met'
    const { wait, blockedBy } = entry
    const isStart = condition === 'service_started'
    if (blockedBy !== null) return isRequired ? 'failed' : 'met'
    if (wait === null) return 'waiting'
    if (wait.failure) return isRequired && !isStart ? 'failed' : 'met'
    // A new global service looks done until the leader has created its tasks.
    const isDone = entry.step.spec.Mode?.Global ? wait.isSettled : wait.convergence?.isDone
    if (!isStart) return isDone ? 'met' : 'waiting'

    // One early exit fails an update, so a new app must not meet a database that is still restarting.
    const isUp = isServiceUpdate(entry) ? wait.isSettled : hasStarted(wait.state)
    const isOverdue = this.#session.io.nowMs() - wait.startedMs >= maxStartWaitMs
    return isUp || isOverdue || this.#options.isDetached ? 'met' : 'waiting'
  }

  async #submit(entry: RolloutEntry): Promise<WriteResult> {
    const { client } = this.#session
    const { spec, action } = entry.step
    const registryAuth = this.#options.registryAuths.get(spec.Name) ?? null
    if (action === 'keep') {
      // Credentials expire, and deploying again is the usual way to renew them.
      if (registryAuth !== null) {
        return retryOutOfSequence(() =>
          client.call('POST /services/{}/registry-auth', entry.id, { registryAuth }),
        )
      }
      return { Warnings: null }
    }

    const request = {
      body: spec,
      registryAuth,
      query: { previewed: true, fence: this.#options.fence, deploy: this.#termsOf(entry) },
    }
    if (action === 'create') {
      try {
        const created = await client.call('POST /services/create', request)
        entry.id = created.ID
        return created
      } catch (error) {
        // An overlapping first deploy may have created the service. An update would run a job twice.
        if (refusalOf(error)?.status !== 409 || isOvertaken(error) || isJob(spec.Mode)) throw error
        const existing = await client.call('GET /services/{}', spec.Name).catch(nullIfNotFound)
        if (existing?.Spec.Labels?.[namespaceLabel] !== this.#stack) throw error
        entry.id = existing.ID
      }
    }
    return retryOutOfSequence(async () => {
      const { Version } = await client.call('GET /services/{}', entry.id)
      const query = { ...request.query, version: Version.Index }
      return client.call('POST /services/{}/update', entry.id, { ...request, query })
    })
  }

  #termsOf({ step }: RolloutEntry): string | undefined {
    const { deployId: ID, hasPruned } = this.#options
    if (ID === null) return undefined
    const Size = [...this.#entries.values()].filter((it) => it.step.action !== 'keep').length
    const ordered = new Set(this.#ordered.map((it) => it.step.spec.Name))
    return JSON.stringify(
      termsOfStep(step, { ID, Size, ...(hasPruned && { HasPruned: true }) }, ordered),
    )
  }

  /**
   * Polls the services. While a few are busy, it leaves out the unchanged ones that have settled, so that its
   * cost follows the change. The last poll has all.
   */
  async #poll(entries: readonly RolloutEntry[]): Promise<void> {
    const busy = entries.filter((it) => it.wait && (it.step.action !== 'keep' || !isSettled(it)))
    const isFew = busy.length <= Math.min(maxPolledById, entries.length / 2)
    if (isFew && !busy.every(isSettled)) {
      await this.#pollEntries(busy, { id: busy.flatMap(({ id }) => id || []) })
      if (!busy.every(isSettled)) return
    }
    await this.#pollEntries(entries, {})
  }

  /** Polls those that are submitted, and have not failed. A poll without an answer keeps their last states. */
  async #pollEntries(entries: readonly RolloutEntry[], selection: ServiceSelection): Promise<void> {
    const polled = entries.filter(isWatched)
    await this.#read(polled, selection).catch(nullIfNotFound).catch(nullIfTransient)
    for (const { step, wait } of polled) {
      await wait.checkTime((timeoutMs) => this.#view.timeoutError(step.spec.Name, wait, timeoutMs))

      // The leader goes on waiting for a service that this command has given up.
      const awaited = wait.state?.service.Deploy?.StartsAfter?.find((name) => {
        const other = this.#entries.get(name)
        return other?.blockedBy !== null || (other.wait?.failure?.kind ?? 'tasks') !== 'tasks'
      })
      if (awaited !== undefined && wait.failure === null) {
        const what = `service ${step.spec.Name} still waits for ${awaited}`
        wait.fail('timed-out', new CommandError(exitCodes.notConverged, { what }))
      }
    }
  }

  /** Reads services of the stack in three requests, and gives each wait its part. */
  async #read(entries: readonly SubmittedEntry[], selection: ServiceSelection): Promise<void> {
    const { client } = this.#session
    const label = [`${namespaceLabel}=${this.#stack}`]
    const services = await client.services({ label, ...selection })
    const filters = { label, ...(selection.id && { service: services.map(({ ID }) => ID) }) }
    const [tasks, current] = await Promise.all([
      client.call('GET /tasks', { query: { filters } }),
      client.call('GET /tasks', { query: { filters: { ...filters, '_up-to-date': ['true'] } } }),
    ])

    this.#polledCount = services.length
    const { deployId } = this.#options
    this.#members = services.filter((it): it is DeployedMember => it.Deploy?.ID === deployId)

    const tasksByService = Map.groupBy(tasks, ({ ServiceID }) => ServiceID)
    const currentByService = Map.groupBy(current, ({ ServiceID }) => ServiceID)
    for (const { id, step, wait } of entries) {
      const service = services.find(({ ID }) => ID === id)
      if (service === undefined) {
        const what = `service ${step.spec.Name} was removed during the deployment`
        wait.fail('removed', new CommandError(exitCodes.notFound, { what }))
        continue
      }
      await wait.observe({
        service,
        tasks: tasksByService.get(id) ?? [],
        current: currentByService.get(id) ?? [],
      })
    }
  }

  #rowOf(entry: RolloutEntry): RolloutRow {
    const { step, wait, blockedBy } = entry
    const unmet = isPending(entry)
      ? step.dependencies.filter((it) => this.#check(it) !== 'met')
      : []
    const awaited = [...new Set(unmet.map(({ service }) => service))]
    return { name: step.spec.Name, wait, blockedBy, awaited }
  }

  #interrupted(entries: readonly RolloutEntry[]): CommandError {
    const pending = entries.filter(isPending).map(({ step }) => step.spec.Name)
    return new CommandError(exitCodes.interrupted, {
      what: 'stopped waiting; the submitted changes continue in the background',
      why: pending.length === 0 ? '' : `not submitted yet: ${pending.join(', ')}`,
      hint: 'deploy the stack again to continue',
    })
  }
}

/** Whether a task of the current spec, or of a job's awaited run, has been started, healthy or not. */
function hasStarted(state: ServiceState | null): boolean {
  if (state === null) return false
  const { tasks, current, convergence, job } = state
  const upToDate = new Set(current.map(({ ID }) => ID))
  const own = tasks.filter(({ ID, JobIteration }) =>
    job?.run ? JobIteration?.Index === job.run.JobIteration.Index : upToDate.has(ID),
  )
  const starting = taskStates.indexOf('starting')
  return (
    convergence.isDone || own.some(({ Status }) => taskStates.indexOf(Status.State) >= starting)
  )
}
