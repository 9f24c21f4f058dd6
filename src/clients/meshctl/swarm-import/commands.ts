import type { Command } from 'commander'
import { collect } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import type { ImportFlags } from './import.ts'

const help = `
meshd must run on the same machines as the Swarm. If you name no stack, all stacks
move. The command prints its plan first. If it is interrupted, run it again.

Examples:
  meshctl swarm import shop --read-secrets busybox --dry-run
  meshctl swarm import shop --back`

/** Declares the command `meshctl swarm import`. Its code is loaded only when it runs. */
export function addImportCommand(program: Command, withSession: WithSession): void {
  const swarm = program.commands.find((command) => command.name() === 'swarm')
  swarm
    ?.command('import [stack...]')
    .description('Move stacks from a running Docker Swarm to meshd, or back')
    .option(
      '--back',
      'Move the stacks back to the Swarm, with the data that they have written since the import',
    )
    .option('--dry-run', 'Report what would be done and what would differ, and change nothing')
    .option('--from <host>', "A Swarm manager's Docker host (default: DOCKER_HOST, or this engine)")
    .option(
      '--from-tls-dir <folder>',
      'Folder with ca.pem, cert.pem and key.pem, for a tcp:// Docker host',
    )
    .option(
      '--secrets <folder>',
      "Read the Swarm's secrets from this folder, where each file has the name of its secret",
    )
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
      'Maximum time to wait for tasks to stop, for tasks to become healthy, and for a site to answer (default 2m)',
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
