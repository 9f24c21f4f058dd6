// What a command prints while it waits for one service or job.
import { isStopped } from '#model/labels/service-labels.ts'
import { createProgressView, type ProgressView } from '../output/progress-view.ts'
import type { ServiceProgress } from '../output/progress.ts'
import { printUrls } from '../output/service-urls.ts'
import { loadNodeNames } from '../output/task-listing.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import { errorsOf, unmonitoredText, withTaskError } from './convergence.ts'
import { isUnplaced, type ServiceState, type ServiceWait } from './service-wait.ts'
import type { WaitOptions } from './wait.ts'

const silentView: ProgressView = { show: () => {}, printLine: () => {}, end: () => {} }

/** Shows a wait task by task, and words its outcome. */
export class ServiceWaitView {
  readonly #session: Session
  readonly #id: string
  readonly #wait: ServiceWait
  readonly #isQuiet: boolean
  readonly #progress: ProgressView
  #nodeNames = new Map<string, string>()
  #rollbackMessage = ''

  constructor(session: Session, id: string, wait: ServiceWait, { isQuiet }: WaitOptions) {
    this.#session = session
    this.#id = id
    this.#wait = wait
    this.#isQuiet = isQuiet
    this.#progress = isQuiet ? silentView : createProgressView(session.io)
  }

  /** Shows the last poll: the tasks, why tasks are pending, and why a rollback has started. */
  async show(): Promise<void> {
    const wait = this.#wait
    const { state } = wait
    if (state === null || state.job?.run === null || wait.failure?.kind === 'replaced') return
    await this.#showTasks(state.convergence.progress)
    if (state.job !== undefined) return

    if (wait.hasPendingTasks) {
      for (const line of await wait.explainPending()) this.printLine(line)
    }

    const { State, Message = '' } = state.service.UpdateStatus ?? {}
    if (State === 'rollback_started' && this.#rollbackMessage !== Message) {
      this.#rollbackMessage = Message
      this.printLine(withTaskError(Message, state.tasks))
    }
  }

  async #showTasks(progress: ServiceProgress): Promise<void> {
    const nodeIds = progress.tasks.flatMap(({ NodeID }) => NodeID ?? [])
    if (nodeIds.some((id) => !this.#nodeNames.has(id))) {
      this.#nodeNames = await loadNodeNames(this.#session)
      for (const id of nodeIds) this.#nodeNames.getOrInsert(id, id)
    }
    this.#progress.show(progress, this.#nodeNames, this.#wait.canaryLines)
  }

  printLine(line: string): void {
    this.#progress.printLine(line)
  }

  end(): void {
    this.#progress.end()
  }

  /** Prints how a wait without a failure has ended. */
  async printOutcome(): Promise<void> {
    const { io, client } = this.#session
    const { state, needsNextPromotion } = this.#wait
    if (state === null || needsNextPromotion) return
    if (state.job !== undefined) return this.printLine(`job ${this.#name} ${jobOutcomeOf(state)}`)

    const { service, convergence } = state
    const { tasks } = convergence.progress
    for (const error of errorsOf(tasks.filter(isUnplaced))) {
      io.err(`warning: not all replicas run: ${error}\n`)
    }
    // A task that runs can have an error, such as a closed target port.
    const running = tasks.filter(({ Status }) => Status.State === 'running')
    for (const error of errorsOf(running)) io.err(`warning: ${error}\n`)

    if (this.#isQuiet) return
    io.out(`service ${this.#name} ${isStopped(service.Spec.Labels) ? 'is stopped' : 'converged'}\n`)
    if (service.ServiceStatus?.DesiredTasks !== 0) {
      await printUrls(this.#session, [{ service, tasks: running }], await client.call('GET /nodes'))
    }
  }

  /** Returns the error for Ctrl-C. */
  interruptError(): CommandError {
    const [subject, ps] = this.#wait.state?.job ? ['job', 'ps --no-trunc'] : ['operation', 'ps']
    return new CommandError(exitCodes.interrupted, {
      what: `stopped waiting; the ${subject} continues in the background`,
      hint: `follow it with \`meshctl service ${ps} ${this.#name}\``,
    })
  }

  /** Returns the error for a timeout. */
  async timeoutError(timeoutMs: number): Promise<CommandError> {
    const { state, convergence, explanation } = this.#wait
    if (state?.job !== undefined) return this.#jobTimeoutError(state, timeoutMs)

    const progress = convergence?.progress
    const counts = progress && `${progress.running} out of ${progress.desired} tasks are running`
    const last = convergence?.isWorking ? 'its canary goes on in the background' : counts
    const { Lines, Hint } = explanation
    const lastError = convergence?.lastError ?? (convergence?.isDone ? unmonitoredText : undefined)
    return new CommandError(exitCodes.notConverged, {
      what: `service ${this.#name} did not converge within ${timeoutMs / 1000} s: ${last ?? 'the cluster is not responding'}`,
      why: (Lines.length > 0 ? Lines : errorsOf(progress?.tasks)).join('; ') || lastError,
      hint: Hint || `meshctl service ps --no-trunc ${this.#name}`,
    })
  }

  async #jobTimeoutError({ job, tasks }: ServiceState, timeoutMs: number): Promise<CommandError> {
    const explanation = this.#session.client.call('GET /services/{}/explanation', this.#id)
    const { Lines = [] } = (await explanation.catch(() => null)) ?? {}
    const started = tasks.filter(
      ({ JobIteration, Status }) =>
        JobIteration?.Index === job?.run?.JobIteration.Index && Status.State !== 'ready',
    )
    return new CommandError(exitCodes.notConverged, {
      what: `job ${this.#name} did not complete within ${timeoutMs / 1000} s, and continues in the background`,
      why: (Lines.length > 0 ? Lines : errorsOf(started)).join('; '),
      hint: `follow it with \`meshctl service ps --no-trunc ${this.#name}\``,
    })
  }

  get #name(): string {
    return this.#wait.state?.service.Spec.Name ?? this.#id
  }
}

/** Completes the sentence "job NAME …" for a job whose wait has succeeded. */
function jobOutcomeOf({ job, service }: ServiceState): string {
  if (job?.run) return job.run.Message ? `completed; ${job.run.Message}` : 'completed'
  const next = service.JobStatus?.NextExecution
  return next ? `is scheduled for ${next}` : 'is not scheduled'
}
