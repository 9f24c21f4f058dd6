import type { Command } from 'commander'
import { collect } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import type { ImportFlags } from './import.ts'

const help = `
meshd must run beside the Swarm, on the same machines. Without a name, all stacks
move. The command first prints its plan, and can be repeated if it is interrupted.

Examples:
  meshctl swarm import shop --read-secrets busybox --dry-run
  meshctl swarm import shop --back`

/** Declares the command `meshctl swarm import`. Its code is loaded only when it runs. */
export function addImportCommand(program: Command, withSession: WithSession): void {
  const swarm = program.commands.find((command) => command.name() === 'swarm')
  swarm
    ?.command('import [stack...]')
    .description('Move stacks from a running Docker Swarm to meshd, or back')
    .option('--back', 'Give the stacks back to the Swarm, with all that was written since')
    .option('--dry-run', 'Report what would be done and what would differ, and change nothing')
    .option('--from <host>', "A Swarm manager's Docker host (default: DOCKER_HOST, or this engine)")
    .option(
      '--from-tls-dir <folder>',
      'Folder with ca.pem, cert.pem and key.pem, for a tcp:// Docker host',
    )
    .option('--secrets <folder>', 'Folder with one file for each secret, named like it')
    .option(
      '--read-secrets <image>',
      'Read secrets from the Swarm, with a temporary task of this image, such as busybox',
    )
    .option(
      '--with-registry-auth',
      'Pass your registry credentials to the nodes that pull the images',
    )
    .option(
      '--timeout <duration>',
      'Maximum time to stop, to become healthy, and for a site to answer (default 2m)',
    )
    .option(
      '--accept <risk>',
      'Accept a risk that the command has named, such as site:old.example.com',
      collect,
    )
    .option('-y, --yes', 'Do not ask for confirmation')
    .addHelpText('after', help)
    .action(
      withSession(async (session, names: string[], flags: ImportFlags) =>
        (await import('./import.ts')).importStacks(session, names, flags),
      ),
    )
}
