// `stack ls`, `services` and `ps`. Scripts call them often, so they load without the other commands.
// A stack is the objects with its label.
import type { Command } from 'commander'
import { namespaceLabel } from '#model/docker.ts'
import type { ListFilters } from '#model/responses/endpoints/requests.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { nullIfNotFound } from '../../api-client/client-error.ts'
import { listFormatHelp, withListFlags, withPsFlags } from '../flags/common-flags.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import type { TaskListingOptions } from '../output/task-listing.ts'
import { printTasksOf } from '../service/tasks.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session, WithSession } from '../session/session.ts'

/** Declares `ls`, `services` and `ps` below `stack`. */
export function addStackQueries(stack: Command, withSession: WithSession): void {
  stack
    .command('ls')
    .description('List stacks')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listStacks))
  withListFlags(
    stack.command('services <stack>').description('List the services of a stack'),
  ).action(withSession(listStackServices))
  withPsFlags(stack.command('ps <stack>').description('List the tasks of a stack')).action(
    withSession(listStackTasks),
  )
}

/** Selects the objects of a stack. */
export const filterFor = (stack: string): ListFilters => ({ label: [`${namespaceLabel}=${stack}`] })

export const noSuchStack = (stack: string): CommandError =>
  new CommandError(exitCodes.notFound, {
    what: `nothing found in stack: ${stack}`,
    hint: 'list the stacks with `meshctl stack ls`',
  })

/** `stack ls`: lists the stacks, each with its number of services and its newest release. */
async function listStacks({ client, io }: Session, flags: ListingOptions): Promise<void> {
  const [services, releases] = await Promise.all([
    client.services({ label: [namespaceLabel] }),
    // A manager has no releases until it is upgraded.
    client.call('GET /mesh/releases').catch(nullIfNotFound),
  ])
  const stacks = Map.groupBy(services, ({ Spec }) => Spec.Labels?.[namespaceLabel] ?? '')
  const newest = new Map(releases?.map((release) => [release.Stack, release]))

  const rows = [...stacks.keys()].sort().map((Name) => {
    const { Number: number = '', State = '' } = newest.get(Name) ?? {}
    const Services = String(stacks.get(Name)?.length)
    return { fields: { Name, Services, Release: String(number), State } }
  })
  const columns = { Name: 'NAME', Services: 'SERVICES', Release: 'RELEASE', State: 'STATE' }
  printListing(io, columns, rows, flags)
}

/**
 * Returns the services that have the stack's label.
 *
 * @throws CommandError (not found) if there are none.
 */
export async function servicesOfStack({ client }: Session, stack: string): Promise<ApiService[]> {
  const services = await client.services(filterFor(stack))
  if (services.length === 0) throw noSuchStack(stack)
  return services
}

async function listStackServices(
  session: Session,
  stack: string,
  flags: ListingOptions,
): Promise<void> {
  await servicesOfStack(session, stack)
  const filter = [...(flags.filter ?? []), `label=${namespaceLabel}=${stack}`]
  const { listServices } = await import('../service/list.ts')
  await listServices(session, { ...flags, filter })
}

/** `stack ps`: lists the tasks of a stack's services. */
async function listStackTasks(
  session: Session,
  stack: string,
  flags: TaskListingOptions,
): Promise<void> {
  await printTasksOf(session, await servicesOfStack(session, stack), flags)
}
