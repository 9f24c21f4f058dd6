// `stack ls`, `services` and `ps`. Scripts call them often, so they load without the other commands.
// A stack is the objects with its label.
import type { Command } from 'commander'
import { namespaceLabel } from '#model/docker.ts'
import type { ListFilters } from '#model/responses/endpoints/requests.ts'
import type { ApiService } from '#model/responses/objects.ts'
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

/** `stack ls`: lists the stacks, each with its number of services. */
async function listStacks({ client, io }: Session, flags: ListingOptions): Promise<void> {
  const services = await client.services({ label: [namespaceLabel] })
  const stacks = Map.groupBy(services, ({ Spec }) => Spec.Labels?.[namespaceLabel] ?? '')
  const rows = [...stacks.keys()]
    .sort()
    .map((Name) => ({ fields: { Name, Services: String(stacks.get(Name)?.length) } }))
  printListing(io, { Name: 'NAME', Services: 'SERVICES' }, rows, flags)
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
