// Declares `service ls`, `ps` and `inspect`. Scripts call them often, so each loads only its own code.
import type { Command } from 'commander'
import { withInspectFlags, withListFlags, withPsFlags } from '../flags/common-flags.ts'
import { onDemand, type WithSession } from '../session/session.ts'

/** Declares `ls`, `ps` and `inspect` below `service`. */
export function addServiceQueries(service: Command, withSession: WithSession): void {
  withListFlags(service.command('ls').description('List services')).action(
    withSession(onDemand(async () => (await import('./list.ts')).listServices)),
  )
  withPsFlags(service.command('ps <service...>').description('List the tasks of services')).action(
    withSession(onDemand(async () => (await import('./tasks.ts')).listServiceTasks)),
  )
  withInspectFlags(
    service.command('inspect <service...>').description('Show details of services'),
  ).action(withSession(onDemand(async () => (await import('./inspect.ts')).inspectServices)))
}
