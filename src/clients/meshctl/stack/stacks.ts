// `stack logs`, `start`, `stop` and `rm`.
import { stopGroups } from '#model/dependencies.ts'
import { isJob } from '#model/jobs/job.ts'
import { scheduleOf } from '#model/labels/schedule-labels.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { dataKinds } from '#model/secrets/data-object.ts'
import { nullIfNotFound } from '../../api-client/client-error.ts'
import { checkChange } from '../access/check.ts'
import { waitOptions, type WaitFlags } from '../rollout/wait.ts'
import { showLogsOfAll, type LogSelection } from '../service/logs.ts'
import { setServicesState } from '../service/start-stop.ts'
import { batchesOf, waitForDependents, waitUntilStopped } from '../service/stop-order.ts'
import { forEachItem, type Session } from '../session/session.ts'
import { filterFor, noSuchStack, servicesOfStack } from './queries.ts'
import { describeRemainingData } from './remaining-data.ts'

/**
 * `stack logs`: prints the logs of a stack's services, one service after the other, or with
 * `--follow` all at once.
 */
export async function showStackLogs(
  session: Session,
  stack: string,
  flags: LogSelection,
): Promise<void> {
  const services = await servicesOfStack(session, stack)
  session.io.exitOnClosedOutput()
  await showLogsOfAll(session, services, { ...flags, resolve: true, taskIds: false, trunc: true })
}

/**
 * `stack start` and `stack stop`: starts or stops the services of stacks. A job without a schedule
 * is not started, because it would run again, and neither is a service that a release has left out.
 */
export async function setStacksState(
  action: 'start' | 'stop',
  session: Session,
  stacks: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  const services: ApiService[] = []
  for (const stack of stacks) {
    for (const service of await servicesOfStack(session, stack)) {
      const { Spec, Inactive } = service
      if (action === 'start' && Inactive !== undefined) continue
      const isSkipped = action === 'start' && isJob(Spec.Mode) && scheduleOf(Spec.Labels) === null
      if (!isSkipped) services.push(service)
      else if (isStopped(Spec.Labels)) {
        session.io.err(
          `job ${Spec.Name} stays stopped; \`meshctl service start ${Spec.Name}\` runs it\n`,
        )
      }
    }
  }
  await setServicesState(action, session, services, flags)
}

/**
 * `stack rm`: removes the services, secrets, configs and networks of stacks. As in Swarm, volumes
 * stay, and it says where.
 */
export async function removeStacks(
  session: Session,
  stacks: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  // A malformed timeout must be reported before anything is removed.
  waitOptions(flags)
  const services = await Promise.all(stacks.map((it) => session.client.services(filterFor(it))))
  const RemovedServices = services.flat().map(({ Spec }) => Spec.Name)
  if (!(await checkChange(session, { RemovedServices }, flags))) {
    return forEachItem(stacks, session, (stack) => printRemoval(session, stack))
  }

  await forEachItem(stacks, session, (stack) => removeStack(session, stack, flags))
}

/** Lists what `stack rm` would remove. */
async function printRemoval(session: Session, stack: string): Promise<void> {
  const services = await session.client.services(filterFor(stack))
  const others = await listOtherObjects(session, stack)
  const names = [
    ...services.map(({ Spec }) => `service ${Spec.Name}`),
    ...others.map(({ what }) => what),
  ]
  if (names.length === 0) throw noSuchStack(stack)
  for (const name of names) session.io.out(`remove ${name}\n`)
  for (const line of await listRemainingData(session, services)) session.io.out(`${line}\n`)
}

const listRemainingData = async ({ client }: Session, services: readonly ApiService[]) =>
  describeRemainingData(services, await client.call('GET /mesh/volumes'))

async function removeStack(session: Session, stack: string, flags: WaitFlags): Promise<void> {
  const { client, io } = session
  const services = await client.services(filterFor(stack))
  // Only the services tell which data is theirs, so the lines are printed also if a later step fails.
  const remaining = await listRemainingData(session, services)
  using atEnd = new DisposableStack()
  atEnd.defer(() => remaining.forEach((line) => io.out(`${line}\n`)))

  // The services go first, because they use the other objects.
  for (const group of stopGroups(services, ({ Spec }) => Spec)) {
    for (const service of group) await waitForDependents(session, service, services, flags)
    await removeServices(session, group)
  }
  const hint = `run \`meshctl stack rm ${stack}\` again to remove its networks, secrets and configs`
  if (flags.detach !== true) await waitUntilStopped(session, services, flags, hint)

  // Listed only now, because a secret that was rotated during the wait has a new id.
  const others = await listOtherObjects(session, stack)
  if (services.length + others.length === 0) throw noSuchStack(stack)
  await forEachItem(others, session, async ({ what, remove }) => {
    await remove().catch(nullIfNotFound)
    io.out(`removed ${what}\n`)
  })
}

/**
 * Removes services several at a time. After a failure it begins no further removal, and has printed
 * each that has succeeded.
 */
async function removeServices(
  { client, io }: Session,
  services: readonly ApiService[],
): Promise<void> {
  const remove = async ({ ID, Spec }: ApiService): Promise<string> => {
    await client.call('DELETE /services/{}', ID).catch(nullIfNotFound)
    return Spec.Name
  }

  for (const batch of batchesOf([services])) {
    const results = await Promise.allSettled(batch.map(remove))
    for (const result of results) {
      if (result.status === 'fulfilled') io.out(`removed service ${result.value}\n`)
    }
    for (const result of results) if (result.status === 'rejected') throw result.reason
  }
}

/** Lists the secrets, configs and networks of a stack, each with the call that removes it. */
async function listOtherObjects({ client }: Session, stack: string) {
  const query = { filters: filterFor(stack) }
  const [networks, ...data] = await Promise.all([
    client.call('GET /networks', { query }),
    ...dataKinds.map(async (kind) =>
      (await client.call(`GET /${kind}s`, { query })).map(({ ID, Spec }) => ({
        what: `${kind} ${Spec.Name}`,
        remove: () => client.call(`DELETE /${kind}s/{}`, ID),
      })),
    ),
  ])
  return [
    ...data.flat(),
    ...networks.map(({ Id, Name }) => ({
      what: `network ${Name}`,
      remove: () => client.call('DELETE /networks/{}', Id),
    })),
  ]
}
