// `service ps`.
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import type { ApiTrafficStatus } from '#model/responses/traffic.ts'
import { printTasks, waitingLines, type TaskListingOptions } from '../output/task-listing.ts'
import { trafficLines } from '../output/traffic-status.ts'
import { forEachItem, parseFilterFlags, type Session } from '../session/session.ts'
import { findService } from './find-service.ts'

/** `service ps`: lists the tasks of the services that exist, even if others are not found. */
export async function listServiceTasks(
  session: Session,
  names: readonly string[],
  flags: TaskListingOptions,
): Promise<void> {
  const services: ApiService[] = []
  try {
    await forEachItem(names, session, async (name) => {
      services.push(await findService(session, name))
    })
  } finally {
    if (services.length > 0) await printTasksOf(session, services, flags)
  }
}

/** Most service ids in the filter of one request, whose head the daemon limits to 16 KiB. */
const maxIdsPerRequest = 200

/**
 * Prints the tasks of services. It also explains why tasks are pending, and what traffic control
 * has decided.
 */
export async function printTasksOf(
  session: Session,
  services: readonly ApiService[],
  flags: TaskListingOptions,
): Promise<void> {
  const { client, io } = session
  const filters = parseFilterFlags(flags.filter)
  const tasks: ApiTask[] = []
  for (let at = 0; at < services.length; at += maxIdsPerRequest) {
    const service = services.slice(at, at + maxIdsPerRequest).map(({ ID }) => ID)
    const found = await client.call('GET /tasks', { query: { filters: { ...filters, service } } })
    for (const task of found) tasks.push(task)
  }
  await printTasks(session, tasks, flags, services)

  // The explanation goes to stderr, and is left out when a script is likely to read the output.
  if (flags.quiet === true || flags.format !== undefined) return
  const waitingIds = new Set(tasks.filter(isWaiting).map(({ ServiceID }) => ServiceID))
  for (const service of services) {
    const notes = trafficLines(await trafficOf(session, service))
    const { Spec, Inactive } = service
    if (Inactive !== undefined) notes.push(`${Spec.Name} is stopped: ${Inactive}`)
    if (waitingIds.has(service.ID)) {
      notes.push(...waitingLines(await client.call('GET /services/{}/explanation', service.ID)))
    }
    for (const line of notes) io.err(`${line}\n`)
  }
}

/** Returns what traffic control has decided for a service, or null if it does not use it. */
export const trafficOf = async (
  { client }: Session,
  { ID, Traffic }: ApiService,
): Promise<ApiTrafficStatus | null> =>
  Traffic === undefined ? null : client.call('GET /services/{}/traffic', ID)

const isWaiting = ({ NodeID, DesiredState }: ApiTask): boolean =>
  NodeID === undefined && ['running', 'ready', 'complete'].includes(DesiredState)
