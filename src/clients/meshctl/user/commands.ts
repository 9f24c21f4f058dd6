import { Option, type Command } from 'commander'
import { userRoles } from '#model/cluster/user.ts'
import { collect, listFormatHelp, withFormatFlags } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { showAudit } from './audit.ts'
import { addUser, listUsers, removeUsers } from './users.ts'

const addHelp = `
A releaser can deploy its stacks again, and change what runs inside their services:
the image's version, the environment, the command, and the content of secrets.
Mounts, networks, ports, routes, labels and replicas stay as you deployed them.

With the name, role and stacks of an existing user, it issues a further certificate.
The earlier one stays valid until it expires or is removed by its ID.

Examples:
  meshctl user add anna --role deployer
  meshctl user add shop-ci --role releaser --stack shop
  meshctl user add shop-ci --role releaser --stack shop -o shop-ci-renewed`

/** Declares `meshctl user` with its subcommands, and `meshctl audit`. */
export function addUserCommands(program: Command, withSession: WithSession): void {
  const user = program.command('user').description('Manage remote users of the API')
  user
    .command('add <name>')
    .description('Add or renew a user, and write its certificate for meshctl and docker')
    .addOption(
      new Option('--role <role>', 'What the user may do').choices(userRoles).makeOptionMandatory(),
    )
    .option('--stack <name>', 'A stack that the releaser may deploy (can be repeated)', collect)
    .option('--expiry <duration>', 'Validity of the certificate', '365d')
    .option('-o, --output <folder>', 'Folder for ca.pem, cert.pem and key.pem (default: the name)')
    .option(
      '--address <host>',
      'A further DNS name or IP address by which users reach the managers',
      collect,
    )
    .addHelpText('after', addHelp)
    .action(withSession(addUser))
  withFormatFlags(user.command('ls'), 'IDs')
    .description('List the certificates of users')
    .action(withSession(listUsers))
  user
    .command('rm <name...>')
    .description('Remove users, or single certificates by ID, which revokes them at once')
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
}
