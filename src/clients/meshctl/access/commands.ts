// Declares the commands of this folder.
import { Option, type Command } from 'commander'
import { userRoles } from '#model/cluster/user.ts'
import { listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session.ts'
import { showAudit } from './audit.ts'
import {
  inspectContexts,
  listContexts,
  removeContexts,
  saveContext,
  showContext,
  useContext,
  type LocalSession,
} from './contexts.ts'
import { addUser, listUsers, removeUsers } from './users.ts'
import { showVersion } from './version.ts'

const formatHelp = 'Output format: json, or a Go template'

/** Adds `context`, `user`, `audit` and `version`. */
export function addAccessCommands(
  program: Command,
  withSession: WithSession,
  local: LocalSession,
): void {
  addContextCommands(
    program.command('context').description('Manage saved connections to clusters'),
    local,
  )
  const user = program.command('user').description('Manage remote users of the API')
  user
    .command('add <name>')
    .description('Add a user, and write its certificate for meshctl and docker')
    .addOption(
      new Option('--role <role>', 'What the user may do').choices(userRoles).makeOptionMandatory(),
    )
    .option('--expiry <duration>', 'Validity of the certificate', '365d')
    .option('-o, --output <folder>', 'Folder for ca.pem, cert.pem and key.pem (default: the name)')
    .option(
      '--address <host>',
      'A further DNS name or IP address by which users reach the managers',
      (host: string, hosts: readonly string[] | undefined) => [...(hosts ?? []), host],
    )
    .addHelpText('after', '\nExample:\n  meshctl user add ci --role deployer')
    .action(withSession(addUser))
  user
    .command('ls')
    .description('List users')
    .option('-q, --quiet', 'Print only IDs')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listUsers))
  user
    .command('rm <name...>')
    .description('Remove users, which revokes their certificates at once')
    .action(withSession(removeUsers))
  program
    .command('audit')
    .description('List the latest writes to the API of all nodes')
    .option(
      '--since <time>',
      'Skip entries before this time (a timestamp, or a duration such as 10m)',
    )
    .option('-n, --tail <entries>', 'Print only this many final entries', '100')
    .option('--format <format>', listFormatHelp)
    .action(withSession(showAudit))
  program
    .command('version')
    .description('Show the versions of meshctl and the daemon')
    .option('-f, --format <format>', formatHelp)
    .action(withSession(showVersion))
}

function addContextCommands(context: Command, local: LocalSession): void {
  context
    .command('create <name> <endpoint...>')
    .description('Save endpoints (unix://, tcp:// or ssh://), which are tried in order')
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
  context
    .command('ls')
    .description('List contexts')
    .option('-q, --quiet', 'Print only names')
    .option('--format <format>', listFormatHelp)
    .action(listContexts.bind(null, local))
  context
    .command('inspect [name...]')
    .description('Show details of contexts')
    .option('-f, --format <format>', formatHelp)
    .action(inspectContexts.bind(null, local))
  context
    .command('rm <name...>')
    .description('Remove contexts')
    .option('-f, --force', 'Remove even the current context')
    .action(removeContexts.bind(null, local))
}
