// Stops, removes and starts several services in the order of their `depends_on`.
import { dependsOn, stopGroups } from '#model/dependencies.ts'
import { listOf } from '#model/formats/words.ts'
import { isJob } from '#model/jobs/job.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { checkCondition, maxStartWaitMs } from '#model/start-conditions.ts'
import { hasEnded } from '#model/task.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import {
  defaultTimeoutMs,
  nullIfTransient,
  pauseAfterPollMs,
  waitOptions,
  type WaitFlags,
} from '../rollout/wait.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

type Service = Pick<ApiService, 'ID' | 'Spec'>

const pollMs = 100

/**
 * Looks up services by the names that a user gave, and returns the names in groups that stop one after
 * the other. A name that is unknown or ambiguous has no service, and is left for its command to report.
 *
 * @param targets - Names, or services that need no lookup.
 */
export async function findInStopOrder(
  { client }: Session,
  targets: readonly (string | ApiService)[],
): Promise<{ readonly groups: string[][]; readonly services: ReadonlyMap<string, ApiService> }> {
  const names = targets.map((it) => (typeof it === 'string' ? it : it.Spec.Name))
  const known = targets.filter((it) => typeof it !== 'string')
  const services = new Map(known.map((service) => [service.Spec.Name, service]))
  for (const name of names.filter((it) => !services.has(it))) {
    const service = await client.call('GET /services/{}', name).catch((error: unknown) => {
      if (![400, 404].includes(refusalOf(error)?.status ?? 0)) throw error
    })
    if (service) services.set(name, service)
  }
  return { groups: stopGroups(names, (name) => services.get(name)?.Spec), services }
}

/** As many as the client has connections. */
const maxParallelWrites = 4

/**
 * Splits each group of services into batches, whose writes are sent together. The nodes then change their tables and rules
 * once for several of them.
 */
export const batchesOf = <Item>(groups: readonly (readonly Item[])[]): Item[][] =>
  groups.flatMap((group) => [
    ...Map.groupBy(group, (_, at) => Math.floor(at / maxParallelWrites)).values(),
  ])

/**
 * Waits until those of `stopping` have stopped that depend on `service`.
 *
 * @throws As `waitUntilStopped`.
 */
export function waitForDependents(
  session: Session,
  { Spec }: Service,
  stopping: Iterable<Service>,
  flags: WaitFlags = {},
): Promise<void> {
  // Only labels that were written by hand can form a cycle, whose members stop together.
  const dependents = [...stopping].filter(
    (it) => dependsOn(it.Spec, Spec) && !dependsOn(Spec, it.Spec),
  )
  const hint = `${Spec.Name} is left as it is, because they depend on it; run the command again`
  return waitUntilStopped(session, dependents, flags, hint)
}

/**
 * Waits until the tasks of services have ended, except on nodes that are down and cannot report it. The
 * default timeout begins after their grace period.
 *
 * @throws CommandError (not converged) with `hint` at the timeout.
 */
export async function waitUntilStopped(
  session: Session,
  services: readonly Service[],
  flags: WaitFlags,
  hint: string,
): Promise<void> {
  if (services.length === 0) return
  const { client } = session
  const graceNs = services.map(({ Spec }) => Spec.TaskTemplate.ContainerSpec.StopGracePeriod ?? 0)
  const timeoutMs = waitOptions(flags).timeoutMs ?? defaultTimeoutMs + Math.max(...graceNs) / 1e6

  const hasStopped = await pollFor(session, services, timeoutMs, async () => {
    const [tasks, nodes] = await Promise.all([
      tasksOf(session, services),
      client.call('GET /nodes'),
    ])
    const reporting = nodes.filter(({ Status }) => Status.State !== 'down').map(({ ID }) => ID)
    return tasks.every(
      ({ NodeID = '', Status }) => !reporting.includes(NodeID) || hasEnded(Status.State),
    )
  })
  if (hasStopped) return

  const names = listOf(services.map(({ Spec }) => Spec.Name))
  const what = `the tasks of ${names} did not stop within ${timeoutMs / 1000} s`
  throw new CommandError(exitCodes.notConverged, { what, hint })
}

/** Waits until services that were just started have a task that is ready or has ended, or for `maxStartWaitMs`. */
export async function waitUntilStarted(
  session: Session,
  services: readonly Service[],
): Promise<void> {
  const awaited = services.filter(
    ({ Spec }) => !isJob(Spec.Mode) && Spec.Mode?.Replicated?.Replicas !== 0,
  )
  if (awaited.length === 0) return
  await pollFor(session, awaited, maxStartWaitMs, async () => {
    const current = (await tasksOf(session, awaited)).filter(
      (it) => it.DesiredState !== 'remove' && it.IsVacated !== true,
    )
    return awaited.every(({ ID }) => {
      const tasks = current.filter(({ ServiceID }) => ServiceID === ID)
      return checkCondition('service_healthy', { needed: 1, tasks }) !== 'waiting'
    })
  })
}

const tasksOf = ({ client }: Session, services: readonly Service[]) =>
  client.call('GET /tasks', { query: { filters: { service: services.map(({ ID }) => ID) } } })

/** Polls until `isDone`, also through an outage of the cluster. Returns false at the timeout. */
async function pollFor(
  { io }: Session,
  services: readonly Service[],
  timeoutMs: number,
  isDone: () => Promise<boolean>,
): Promise<boolean> {
  const deadlineMs = io.nowMs() + timeoutMs
  while (!(await isDone().catch(nullIfTransient))) {
    if (io.nowMs() >= deadlineMs) return false
    await io.sleep(pauseAfterPollMs(services.length, pollMs))
  }
  return true
}
