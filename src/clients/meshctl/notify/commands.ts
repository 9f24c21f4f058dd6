import { Option, type Command } from 'commander'
import { messageFormats } from '#model/notify/receiver.ts'
import { listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { addReceiver, listReceivers, removeReceivers, testReceivers } from './notify.ts'

const examples = `
The URL is treated as a secret. To keep it out of your shell's history, pass -
instead, and type the URL or send it to standard input.

Examples:
  meshctl notify add https://ntfy.sh/a-long-random-topic
  meshctl notify add --name chat - < webhook-url.txt
  meshctl notify add 'smtp://USER:PASSWORD@mail.example.com?to=ops@example.com'
  meshctl notify add https://example.com/hooks/meshd`

/** Declares `meshctl notify` and its subcommands. */
export function addNotifyCommands(program: Command, withSession: WithSession): void {
  const notify = program.command('notify').description('Get a message when something goes wrong')
  const typeHelp =
    'Message format that the receiver expects (default: detected from the URL, otherwise json)'
  notify
    .command('add <url>')
    .description(
      'Add a receiver that gets a message when a problem needs your attention, and again when the problem is over',
    )
    .option('--name <name>', 'The name of the receiver (default: its type)')
    .addOption(new Option('--type <type>', typeHelp).choices(messageFormats))
    .option(
      '--ca-file <file>',
      "Verify the receiver's certificate with this CA instead of the public CAs",
    )
    .addHelpText('after', examples)
    .action(withSession(addReceiver))
  notify
    .command('ls')
    .description('List receivers, and whether messages to them are delivered')
    .option('--alerts', 'List the alerts that are still active instead')
    .option('-q, --quiet', 'Print only names, or the IDs of alerts')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listReceivers))
  notify
    .command('rm <receiver...>')
    .description('Remove receivers')
    .action(withSession(removeReceivers))
  notify
    .command('test [receiver...]')
    .description('Send a test message to receivers (default: all)')
    .action(withSession(testReceivers))
}
