import type { Command } from 'commander'
import { objectFormatHelp, withFormatFlags } from '../flags/common-flags.ts'
import type { LocalSession } from '../session/connection.ts'
import type { WithSession } from '../session/session.ts'
import {
  inspectContexts,
  listContexts,
  removeContexts,
  saveContext,
  showContext,
  useContext,
} from './contexts.ts'

/**
 * Declares `meshctl context` and its subcommands. They need no daemon, so they get `local` in place
 * of a session.
 */
export function addContextCommands(program: Command, _: WithSession, local: LocalSession): void {
  const context = program.command('context').description('Manage saved connections to clusters')

  context
    .command('create <name> <endpoint...>')
    .description(
      'Save a connection to a cluster under a name; its endpoints (unix://, tcp:// or ssh://) are tried in order',
    )
    .addHelpText(
      'after',
      '\nA tcp:// endpoint needs --tls-dir.\n\nExample:\n  meshctl context create prod ssh://me@node1 ssh://me@node2',
    )
    .action((name: string, endpoints: string[]) => saveContext(local, 'create', name, endpoints))
  context
    .command('update <name> [endpoint...]')
    .description('Replace the endpoints of a context, or its certificate (--tls-dir)')
    .action((name: string, endpoints: string[]) => saveContext(local, 'update', name, endpoints))

  context
    .command('use <name>')
    .description('Select the current context')
    .action(useContext.bind(null, local))
  context
    .command('show')
    .description('Print the name of the current context')
    .action(showContext.bind(null, local))

  withFormatFlags(context.command('ls'), 'names')
    .description('List contexts')
    .action(listContexts.bind(null, local))
  context
    .command('inspect [name...]')
    .description('Show details of contexts')
    .option('-f, --format <format>', objectFormatHelp)
    .action(inspectContexts.bind(null, local))

  context
    .command('rm <name...>')
    .description('Remove contexts')
    .option('-f, --force', 'Remove even the current context')
    .action(removeContexts.bind(null, local))
}
