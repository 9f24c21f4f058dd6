import { Option, type Command } from 'commander'
import { userRoles } from '#model/cluster/user.ts'
import { collect, listFormatHelp, withFormatFlags } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { showAudit } from './audit.ts'
import { addUser, listUsers, removeUsers } from './users.ts'

const addHelp = `
The role releaser is meant for a CI job. A releaser can redeploy only the stacks that
you name. It can change the image's version, the environment, the command, and the
content of secrets. Mounts, networks, ports, routes, labels and replicas stay as you
deployed them.

To renew a user's certificate, repeat the command with the same name, role and stacks.
The earlier certificate stays valid until it expires, or until you remove it with
\`meshctl user rm ID\`.

Examples:
  meshctl user add anna --role deployer
  meshctl user add shop-ci --role releaser --stack shop
  meshctl user add shop-ci --role releaser --stack shop -o shop-ci-renewed`

/** Declares `meshctl user` with its subcommands, and `meshctl audit`. */
export function addUserCommands(program: Command, withSession: WithSession): void {
  const user = program.command('user').description('Manage remote users of the API')
  user
    .command('add <name>')
    .description(
      'Add or renew a user, and write a client certificate that works with meshctl and docker',
    )
    .addOption(
      new Option('--role <role>', 'What the user may do').choices(userRoles).makeOptionMandatory(),
    )
    .option(
      '--stack <name>',
      'With --role releaser, a stack that the user may deploy (repeatable)',
      collect,
    )
    .option('--expiry <duration>', 'Validity of the certificate', '365d')
    .option('-o, --output <folder>', 'Folder for ca.pem, cert.pem and key.pem (default: the name)')
    .option(
      '--address <host>',
      'An additional DNS name or IP address at which users reach the managers',
      collect,
    )
    .addHelpText('after', addHelp)
    .action(withSession(addUser))
  withFormatFlags(user.command('ls'), 'IDs')
    .description('List the certificates of users')
    .action(withSession(listUsers))
  user
    .command('rm <name...>')
    .description(
      'Remove users, or single certificates by ID; the certificates stop working at once',
    )
    .action(withSession(removeUsers))

  program
    .command('audit')
    .description('Show the audit log: who has recently changed what through the API, on any node')
    .option(
      '--since <time>',
      'Skip entries before this time (a timestamp, or a duration such as 10m)',
    )
    .option('-n, --tail <entries>', 'Print only this many final entries', '100')
    .option('--format <format>', listFormatHelp)
    .action(withSession(showAudit))
}
