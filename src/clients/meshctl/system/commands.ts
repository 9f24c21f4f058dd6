import type { Command } from 'commander'
import { collect, objectFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { showEvents } from './events.ts'
import { showInfo, showVersion } from './info.ts'

/** Declares the commands `meshctl events` and `meshctl info`. */
export function addSystemCommands(program: Command, withSession: WithSession): void {
  program
    .command('events')
    .description('Stream cluster events')
    .option(
      '--since <time>',
      'Include past events from this time (a timestamp, or a duration such as 10m)',
    )
    .option('--until <time>', 'Stop streaming at this time')
    .option(
      '-f, --filter <key=value>',
      'Show only matching events (keys include type, event, service, node, task)',
      collect,
    )
    .option('--format <format>', objectFormatHelp)
    .action(withSession(showEvents))
  program
    .command('info')
    .description('Show information about the daemon and its cluster')
    .option('-f, --format <format>', objectFormatHelp)
    .action(withSession(showInfo))
}

/** Declares the command `meshctl version`, which the help lists apart from `events` and `info`. */
export function addVersionCommand(program: Command, withSession: WithSession): void {
  program
    .command('version')
    .description('Show the versions of meshctl and the daemon')
    .option('-f, --format <format>', objectFormatHelp)
    .action(withSession(showVersion))
}
