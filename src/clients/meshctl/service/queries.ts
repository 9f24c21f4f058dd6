// `service ls`, `ps` and `inspect`. Scripts call them often, so they load without the other commands.
import type { Command } from 'commander'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import type { ApiTrafficStatus } from '#model/responses/traffic.ts'
import { withInspectFlags, withListFlags, withPsFlags } from '../flags/common-flags.ts'
import { printObjects } from '../output/listing.ts'
import { prettyService, waitingLines } from '../output/service-pretty.ts'
import { printTasks, type TaskListingOptions } from '../output/task-listing.ts'
import { trafficLines } from '../output/traffic-status.ts'
import {
  forEachItem,
  inspectEach,
  parseFilterFlags,
  type Session,
  type WithSession,
} from '../session/session.ts'
import { findService } from './find-service.ts'
import { listServices } from './list.ts'

/** Declares `ls`, `ps` and `inspect` below `service`. */
export function addServiceQueries(service: Command, withSession: WithSession): void {
  withListFlags(service.command('ls').description('List services')).action(
    withSession(listServices),
  )
  withPsFlags(service.command('ps <service...>').description('List the tasks of services')).action(
    withSession(listServiceTasks),
  )
  withInspectFlags(
    service.command('inspect <service...>').description('Show details of services'),
  ).action(withSession(inspectServices))
}

/** `service ps`: lists the tasks of the services that exist, even if others are not found. */
async function listServiceTasks(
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
    if (waitingIds.has(service.ID)) {
      notes.push(...waitingLines(await client.call('GET /services/{}/explanation', service.ID)))
    }
    for (const line of notes) io.err(`${line}\n`)
  }
}

const trafficOf = async (
  { client }: Session,
  { ID, Traffic }: ApiService,
): Promise<ApiTrafficStatus | null> =>
  Traffic === undefined ? null : client.call('GET /services/{}/traffic', ID)

const isWaiting = ({ NodeID, DesiredState }: ApiTask): boolean =>
  NodeID === undefined && ['running', 'ready', 'complete'].includes(DesiredState)

/** `service inspect`: prints the services that exist, even if others are not found. */
async function inspectServices(
  session: Session,
  names: readonly string[],
  flags: { readonly pretty?: boolean; readonly format?: string },
): Promise<void> {
  const find = (name: string) => findService(session, name, flags.pretty === true)
  await inspectEach(names, session, find, async (services) => {
    if (flags.pretty === true) await printPretty(session, services)
    else {
      printObjects(session.io, services, { ...flags, optional: ['UpdateStatus', 'PreviousSpec'] })
    }
  })
}

async function printPretty(session: Session, services: readonly ApiService[]): Promise<void> {
  const { unboundPortLines } = await import('../output/service-urls.ts')
  const nodes = services.length === 0 ? [] : await session.client.call('GET /nodes')
  const hasNetworks = services.some(({ Spec }) => Spec.TaskTemplate.Networks?.length)
  const networks = hasNetworks
    ? await session.client.call('GET /networks', { query: { filters: { scope: ['swarm'] } } })
    : []
  for (const service of services) {
    const explanation = await session.client.call('GET /services/{}/explanation', service.ID)
    const closed = unboundPortLines(service, nodes)
    const traffic = await trafficOf(session, service)
    session.io.out(prettyService(service, { explanation, closed, networks, traffic }))
  }
}
