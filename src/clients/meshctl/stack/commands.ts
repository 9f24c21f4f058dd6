import type { Command, Option } from 'commander'
import { checkOptions } from '../access/flags.ts'
import { waitFlagOptions, withWaitFlags } from '../rollout/wait.ts'
import { listFormatHelp, withLogFlags, withOptions } from '../flags/common-flags.ts'
import { configOptions, deployOptions, fileOptions, removeOptions } from './flags.ts'
import { addStackQueries } from './queries.ts'
import { announceContext, type LocalSession } from '../session/connection.ts'
import { onDemand, type SessionAction, type WithSession } from '../session/session.ts'

/**
 * Declares `meshctl stack` and its subcommands. Their actions are imported on demand, because the
 * Compose parser is large.
 */
export function addStackCommands(
  program: Command,
  withSession: WithSession,
  local: LocalSession,
): void {
  const stack = program.command('stack').description('Deploy Compose files')
  const lazy = <Rest extends unknown[]>(load: () => Promise<SessionAction<Rest>>) =>
    withSession(onDemand(load))
  const withFiles = (usage: string, description: string, options: readonly Option[]): Command =>
    withOptions(stack.command(usage).description(description), [...fileOptions, ...options])

  withFiles('deploy [stack]', 'Create or update a stack', [...deployOptions, ...waitFlagOptions])
    .alias('up')
    .hook('preAction', () => announceContext(local))
    .addHelpText(
      'after',
      '\nExample:\n  meshctl stack deploy -c compose.yaml -c production.yaml shop',
    )
    .action(lazy(async () => (await import('./deploy.ts')).deployStack))
  withWaitFlags(withOptions(stack.command('rollback <stack>'), checkOptions))
    .description('Return a stack to what ran before its last deploy, or to an earlier release')
    .option('--to <number>', 'The release to return to, from `stack history`')
    .option('--data', 'Also return the data, to the newest restore point of that version')
    .option('-y, --yes', 'Do not ask for confirmation')
    .hook('preAction', () => announceContext(local))
    .action(lazy(async () => (await import('./rollback.ts')).rollBackStack))
  withFiles(
    'config [stack]',
    'Print your Compose files merged into one, with their variables replaced',
    configOptions,
  ).action(lazy(async () => (await import('./stack-files.ts')).showConfig))

  addStackQueries(stack, withSession)
  stack
    .command('history <stack>')
    .description('List the releases of a stack')
    .option('--format <format>', listFormatHelp)
    .action(lazy(async () => (await import('./history.ts')).printHistory))
  withLogFlags(stack.command('logs <stack>'))
    .description('Print the logs of all services of a stack')
    .action(lazy(async () => (await import('./stacks.ts')).showStackLogs))

  withWaitFlags(stack.command('start <stack...>'))
    .description('Start stacks that were stopped')
    .action(lazy(async () => (await import('./stacks.ts')).setStacksState.bind(null, 'start')))
  withWaitFlags(stack.command('stop <stack...>'))
    .description('Stop all tasks of stacks, and keep their services for `stack start`')
    .action(lazy(async () => (await import('./stacks.ts')).setStacksState.bind(null, 'stop')))
  withOptions(stack.command('rm <stack...>'), removeOptions)
    .aliases(['remove', 'down'])
    .description(
      'Remove the services, networks, secrets and configs of stacks, and say where their data stays',
    )
    .action(lazy(async () => (await import('./stacks.ts')).removeStacks))
}
