import { Option, type Command } from 'commander'
import { messageFormats } from '#model/notify/receiver.ts'
import { listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { addReceiver, listReceivers, removeReceivers, testReceivers } from './notify.ts'

const examples = `
The URL is a secret. With - in its place, it is read from the terminal or from standard input.

Examples:
  meshctl notify add https://ntfy.sh/a-long-random-topic
  meshctl notify add --name chat - < webhook-url.txt
  meshctl notify add 'smtp://USER:PASSWORD@mail.example.com?to=ops@example.com'
  meshctl notify add https://example.com/hooks/meshd`

/** Declares `meshctl notify` and its subcommands. */
export function addNotifyCommands(program: Command, withSession: WithSession): void {
  const notify = program.command('notify').description('Get a message when something goes wrong')
  const typeHelp =
    'The kind of receiver, which decides the form of its messages (default: by the URL, else json)'
  notify
    .command('add <url>')
    .description('Send a message to a URL when something needs a person, and when it is over')
    .option('--name <name>', 'The name of the receiver (default: its type)')
    .addOption(new Option('--type <type>', typeHelp).choices(messageFormats))
    .option('--ca-file <file>', 'Trust this CA for the URL, in place of the public ones')
    .addHelpText('after', examples)
    .action(withSession(addReceiver))
  notify
    .command('ls')
    .description('List receivers, and whether they accept their messages')
    .option('--alerts', 'List the problems that were reported and are not over')
    .option('-q, --quiet', 'Print only names, or the IDs of alerts')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listReceivers))
  notify
    .command('rm <receiver...>')
    .description('Remove receivers')
    .action(withSession(removeReceivers))
  notify
    .command('test [receiver...]')
    .description('Send a sample to these receivers, or to all')
    .action(withSession(testReceivers))
}
