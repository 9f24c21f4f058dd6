// Submits the services of a plan in the order of their dependencies, and waits for them.
import { nullIfNotFound, refusalOf, retryOutOfSequence } from '../../api-client/client-error.ts'
import { isJob } from '#model/jobs/job.ts'
import type { ApiService, ApiTask, WriteResult } from '#model/responses/objects.ts'
import { namespaceLabel } from '#model/service.ts'
import type { ServiceStep } from '../../compose/stack/plan.ts'
import type { ServiceDependency } from '../../compose/stack/stack.ts'
import { CommandError, exitCodes, formatError, toCommandError } from '../session/command-error.ts'
import { CanaryWatch } from '../rollout/canary-watch.ts'
import { ReleaseWatch, replacedError } from '../rollout/release-watch.ts'
import { RouteWatch } from '../rollout/route-watch.ts'
import { nullIfTransient, pollUntil, WaitTimer, type WaitOptions } from '../rollout/wait.ts'
import { LiveLines } from '../output/progress-view.ts'
import { repetitionKey } from '../output/progress.ts'
import { printUrls } from '../output/service-urls.ts'
import type { Session } from '../session/session.ts'
import {
  describeLastState,
  failedState,
  stateOf,
  timedOutState,
  type StackServiceState,
} from './service-state.ts'

/** How to roll out a stack. The timeout applies to each service from its submission. */
export interface RolloutOptions extends WaitOptions {
  /**
   * Whether the rollout ends once all services are submitted. It still waits for the conditions of
   * `depends_on`.
   */
  readonly isDetached: boolean
  /** The `X-Registry-Auth` value to submit with each service, by service name. */
  readonly registryAuths: ReadonlyMap<string, string | null>
}

/**
 * Creates or updates a stack's services in the order of their dependencies, and waits for them. A
 * failure holds back only the services that depend on the failed service.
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

const keyOf = ({ service, condition, isRequired }: ServiceDependency): string =>
  `${service} ${condition} ${isRequired}`

/**
 * Adds to each step the changed services that it depends on through unchanged services. An
 * unchanged service waits for nothing, so its dependents must wait in its place.
 */
function withIndirectDependencies(steps: readonly ServiceStep[]): ServiceStep[] {
  const byName = new Map(steps.map((step) => [step.spec.Name, step]))
  const isKept = ({ service }: ServiceDependency): boolean => byName.get(service)?.action === 'keep'
  return steps.map((step) => {
    const reached = new Map(step.dependencies.map((each) => [keyOf(each), each]))
    for (const outer of reached.values()) {
      if (!isKept(outer)) continue
      for (const inner of byName.get(outer.service)?.dependencies ?? []) {
        const indirect = { ...inner, isRequired: outer.isRequired && inner.isRequired }
        reached.getOrInsert(keyOf(indirect), indirect)
      }
    }
    const dependencies = [...reached.values()].filter(
      (each) => step.dependencies.includes(each) || !isKept(each),
    )
    return { ...step, dependencies }
  })
}

/**
 * Longest wait for a dependency with the condition `service_started`. Swarm ignores `depends_on`,
 * so a dependency that does not start must not block for long.
 */
const maxStartWaitMs = 30_000
const maxLiveLines = 20

interface Entry {
  readonly step: ServiceStep
  id: string
  /** When the service was submitted to the API, or null until then. */
  submittedMs: number | null
  timer: WaitTimer | null
  state: StackServiceState | null
  service: ApiService | null
  /** The dependency whose failure kept the service from being submitted. */
  blockedBy: string | null
  printedText: string
  readonly release: ReleaseWatch
  readonly canary: CanaryWatch
  canaryLines: readonly string[]
}

class Rollout {
  readonly #session: Session
  readonly #stack: string
  readonly #options: RolloutOptions
  readonly #entries: ReadonlyMap<string, Entry>
  readonly #routeWarnings: [Entry, warning: string, problem: string][] = []
  readonly #printed = new Set<string>()
  readonly #live: LiveLines | null

  constructor(
    session: Session,
    stack: string,
    steps: readonly ServiceStep[],
    options: RolloutOptions,
  ) {
    this.#session = session
    this.#stack = stack
    this.#options = options
    const initial = {
      submittedMs: null,
      timer: null,
      state: null,
      service: null,
      blockedBy: null,
      printedText: '',
      canaryLines: [],
    }
    this.#entries = new Map(
      steps.map((step) => [
        step.spec.Name,
        {
          ...initial,
          step,
          id: step.id,
          release: new ReleaseWatch(session, options),
          canary: new CanaryWatch(session),
        },
      ]),
    )
    this.#live = session.io.isTerminal && !options.isQuiet ? new LiveLines(session.io) : null
  }

  async run(): Promise<void> {
    const { io, client } = this.#session
    const entries = [...this.#entries.values()]
    const routes = new RouteWatch(this.#session, this.#options, (line) =>
      this.#live === null ? io.out(`${line}\n`) : this.#live.printLine(line),
    )
    const hasEnded = await pollUntil(io, async () => {
      for (const entry of entries) await this.#advance(entry)
      if (this.#options.isDetached && !entries.some(isPending)) return true
      await this.#poll(
        entries.filter(({ submittedMs, state }) => submittedMs !== null && !state?.failure),
      )
      this.#show(entries)
      if (!entries.every(isSettled)) return false
      if (entries.some(({ state }) => state?.failure)) return true

      const services = entries.flatMap(({ service }) => service ?? [])
      return routes.poll(services, Math.max(...entries.map(({ submittedMs }) => submittedMs ?? 0)))
    })
    if (!hasEnded) throw this.#interrupted(entries)

    await this.#printRouteWarnings()
    this.#live?.end()
    if (routes.failure || entries.some(({ state }) => state?.failure)) this.#warnOfUpdated(entries)
    await this.#failIfIncomplete(entries)
    if (routes.failure) {
      for (const { release } of entries) await release.explainOutage()
      throw routes.failure
    }

    if (this.#options.isQuiet || this.#options.isDetached) return
    io.out(`stack ${this.#stack} converged\n`)
    const nodes = await client.call('GET /nodes')
    const deployed = entries.flatMap(({ service, state }) =>
      service === null ? [] : { service, tasks: state?.convergence?.progress.tasks },
    )
    await printUrls(this.#session, deployed, nodes)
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
        this.#warn(`${step.spec.Name}: ${warning}`)
      }
    }
  }

  /** Submits a service if its dependencies allow it. */
  async #advance(entry: Entry): Promise<void> {
    if (!isPending(entry)) return
    const dependencies = entry.step.action === 'keep' ? [] : entry.step.dependencies
    entry.blockedBy = dependencies.find((each) => this.#check(each) === 'failed')?.service ?? null
    if (dependencies.some((each) => this.#check(each) !== 'met')) return

    try {
      const { Warnings, WarningCodes } = await this.#submit(entry)
      await this.#readSubmitted(entry).catch(nullIfTransient)
      for (const warning of Warnings ?? []) {
        const coded = WarningCodes?.find(({ Text }) => Text === warning)
        // The deploy has reported pushed images with its plan.
        if (coded?.Code === 'pushed-image') continue
        if (coded?.Code === 'unknown-caller' && this.#defines(coded.Caller)) continue
        if (coded?.Code === 'route-problem') {
          this.#routeWarnings.push([entry, warning, coded.Problem])
        } else this.#warn(`${entry.step.spec.Name}: ${warning}`)
      }
    } catch (error) {
      const { exitCode, text } = toCommandError(error)
      const what = `service ${entry.step.spec.Name}: ${text.what}`
      entry.state = failedState('rejected', new CommandError(exitCode, { ...text, what }))
    }

    entry.submittedMs = this.#session.io.nowMs()
    entry.timer = new WaitTimer(this.#options, entry.submittedMs)
  }

  /** Reads a service back at once, before an overlapping deploy or a rollback can replace its spec. */
  async #readSubmitted({ step, id, release }: Entry): Promise<void> {
    if (step.action === 'keep' || this.#options.isDetached) return
    await release.observe(await this.#session.client.call('GET /services/{}', id), [])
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
    const { state, submittedMs, blockedBy } = entry
    const isStart = condition === 'service_started'
    if (blockedBy !== null) return isRequired ? 'failed' : 'met'
    if (state?.failure) return isRequired && !isStart ? 'failed' : 'met'
    if (submittedMs === null) return 'waiting'
    // A new global service looks done until the leader has created its tasks.
    const isDone = entry.step.spec.Mode?.Global ? isSettled(entry) : state?.convergence?.isDone
    if (!isStart) return isDone ? 'met' : 'waiting'

    // One early exit fails an update, so a new app must not meet a database that is still restarting.
    const isUp = isServiceUpdate(entry) ? isSettled(entry) : state?.hasStarted === true
    const isOverdue = this.#session.io.nowMs() - submittedMs >= maxStartWaitMs
    return isUp || isOverdue || this.#options.isDetached ? 'met' : 'waiting'
  }

  async #submit(entry: Entry): Promise<WriteResult> {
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

    const request = { body: spec, registryAuth, query: { previewed: true } }
    if (action === 'create') {
      try {
        const created = await client.call('POST /services/create', request)
        entry.id = created.ID
        return created
      } catch (error) {
        // An overlapping first deploy may have created the service. An update would run a job twice.
        if (refusalOf(error)?.status !== 409 || isJob(spec.Mode)) throw error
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

  async #poll(entries: readonly Entry[]): Promise<void> {
    await this.#read(entries).catch(nullIfTransient)
    for (const entry of entries) {
      const { step, state, timer } = entry
      if (timer === null || state?.failure) continue
      timer.observe(state?.convergence ?? null, this.#session.io.nowMs())
      const last = entry.canaryLines[0] ?? describeLastState(state)
      if (timer.expiredMs !== null) {
        entry.state = timedOutState(step.spec.Name, last, timer.expiredMs)
      }
    }
  }

  async #read(entries: readonly Entry[]): Promise<void> {
    const { client } = this.#session
    const label = [`${namespaceLabel}=${this.#stack}`]
    // The tasks are read second, so that they show why an update has failed, and what runs after its rollback.
    const services = await client.services({ label })
    const [tasks, current] = await Promise.all([
      client.call('GET /tasks', { query: { filters: { label } } }),
      client.call('GET /tasks', { query: { filters: { label, '_up-to-date': ['true'] } } }),
    ])

    const tasksByService = Map.groupBy(tasks, ({ ServiceID }) => ServiceID)
    const currentByService = Map.groupBy(current, ({ ServiceID }) => ServiceID)
    for (const entry of entries) {
      entry.service = services.find(({ ID }) => ID === entry.id) ?? null
      entry.state = await judge(entry, tasksByService.get(entry.id), currentByService.get(entry.id))
      entry.canaryLines = entry.service === null ? [] : await entry.canary.linesOf(entry.service)
    }
  }

  #show(entries: readonly Entry[]): void {
    if (this.#options.isQuiet) return
    if (this.#live !== null) {
      const width = Math.max(...entries.map(({ step }) => step.spec.Name.length))
      const visible =
        entries.length > maxLiveLines
          ? entries.filter(({ state }) => !state?.convergence?.isDone)
          : entries
      const linesOf = (entry: Entry) =>
        this.#linesOf(entry).map(
          (line, at) => `${(at === 0 ? entry.step.spec.Name : '').padEnd(width)}  ${line}`,
        )
      return this.#live.render(visible.slice(0, maxLiveLines).flatMap(linesOf))
    }

    const isOver = entries.every(isSettled)
    for (const entry of entries) {
      const text = `${entry.step.spec.Name}: ${this.#linesOf(entry).join('; ')}`
      // A crash loop passes through the same states again and again. Only the outcome is repeated.
      const stateKey = entry.canaryLines.length === 0 ? entry.state?.key : undefined
      const key = stateKey ? `${entry.step.spec.Name}: ${stateKey}` : repetitionKey(text)
      const isPrinted = isOver ? text === entry.printedText : this.#printed.has(key)
      if (isPrinted) continue
      this.#session.io.out(`${text}\n`)
      this.#printed.add(key)
      entry.printedText = text
    }
  }

  #linesOf(entry: Entry): readonly string[] {
    const isOnTrial = entry.canaryLines.length > 0 && !entry.state?.failure
    return isOnTrial ? entry.canaryLines : [this.#textOf(entry)]
  }

  #textOf({ step, state, submittedMs, blockedBy }: Entry): string {
    if (blockedBy !== null) return `skipped, because ${blockedBy} is not ready`
    if (submittedMs !== null) return state?.text ?? 'submitted'
    const awaited = step.dependencies.filter((each) => this.#check(each) !== 'met')
    if (awaited.length === 0) return 'submitting'
    return `waiting for ${[...new Set(awaited.map(({ service }) => service))].join(', ')}`
  }

  #warn(text: string): void {
    if (this.#live === null) this.#session.io.err(`warning: ${text}\n`)
    else this.#live.printLine(`warning: ${text}`)
  }

  /** Names the services whose update has succeeded, for a deploy that fails. */
  #warnOfUpdated(entries: readonly Entry[]): void {
    const names = entries
      .filter((it) => isServiceUpdate(it) && it.submittedMs !== null && !it.state?.failure)
      .map(({ step }) => step.spec.Name)
    if (names.length === 0) return
    this.#session.io.err(
      `warning: the new version stays in ${names.join(', ')}; to undo that, run \`meshctl stack rollback ${this.#stack}\` before the next deploy\n`,
    )
  }

  /**
   * Warns of the skipped services, and throws the first failure after printing the others. The
   * failure of a service that others need only optionally still fails the command.
   */
  async #failIfIncomplete(entries: readonly Entry[]): Promise<void> {
    for (const { step, blockedBy } of entries) {
      if (blockedBy !== null) {
        this.#session.io.err(
          `warning: ${step.spec.Name} was not ${step.action === 'create' ? 'created' : 'updated'}, because it depends on ${blockedBy}\n`,
        )
      }
    }

    const failures: CommandError[] = []
    for (const { state, release } of entries) {
      if (state?.failure) failures.push(await release.explain(state.failure))
    }
    const [first, ...others] = failures
    for (const other of others) this.#session.io.err(formatError(other))
    if (first !== undefined) throw first
  }

  #interrupted(entries: readonly Entry[]): CommandError {
    const pending = entries.filter(isPending).map(({ step }) => step.spec.Name)
    return new CommandError(exitCodes.interrupted, {
      what: 'stopped waiting; the submitted changes continue in the background',
      why: pending.length === 0 ? '' : `not submitted yet: ${pending.join(', ')}`,
      hint: 'deploy the stack again to continue',
    })
  }
}

/** Evaluates a submitted service after a poll. */
async function judge(
  { step, service, release }: Entry,
  tasks: readonly ApiTask[] = [],
  current: readonly ApiTask[] = [],
): Promise<StackServiceState> {
  const { Name } = step.spec
  if (service === null) {
    const what = `service ${Name} was removed during the deployment`
    return failedState('removed', new CommandError(exitCodes.notFound, { what }))
  }

  await release.observe(service, tasks)
  const { fate } = release
  if (fate === 'replaced') return failedState('replaced by a later deploy', replacedError(Name))

  // A repeated deploy changes nothing while the update of the first attempt goes on, but shares its outcome.
  const isUnchanged = step.action === 'keep' && fate === 'current'
  return stateOf(service, tasks, current, isUnchanged ? 'none' : 'update')
}

/** Whether the deploy changes a long-running service that already exists. */
const isServiceUpdate = ({ step }: Entry): boolean =>
  step.action === 'update' && !isJob(step.spec.Mode)

const isPending = ({ submittedMs, blockedBy }: Entry): boolean =>
  submittedMs === null && blockedBy === null

const isSettled = ({ blockedBy, state, timer }: Entry): boolean =>
  blockedBy !== null || Boolean(state?.failure) || timer?.isStable === true
