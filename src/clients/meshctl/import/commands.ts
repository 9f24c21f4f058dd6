import type { Command } from 'commander'
import type { WithSession } from '../session/session.ts'
import type { ImportFlags } from './import.ts'

/** Declares `import`. Its code is loaded only when it runs. */
export function addImportCommand(program: Command, withSession: WithSession): void {
  program
    .command('import')
    .description('Recreate the networks, configs, services and node labels of a Docker Swarm')
    .requiredOption(
      '--from <host|file>',
      "A Swarm manager's Docker host (unix://, tcp://, ssh://), or a file from --save",
    )
    .option(
      '--from-tls-dir <folder>',
      'Folder with ca.pem, cert.pem and key.pem, for a tcp:// Docker host',
    )
    .option('--save <file>', 'Only write the state of the Swarm to a file; needs no meshd cluster')
    .option('--secrets <folder>', 'Folder with one file for each secret, named like it')
    .option('--dry-run', 'Report what would be imported and what would differ, and change nothing')
    .option(
      '--no-pin',
      'Record no homes for volumes, so that the nodes are searched for data when a service starts',
    )
    .option(
      '--with-registry-auth',
      'Pass your registry credentials to the nodes that pull the images',
    )
    .addHelpText(
      'after',
      '\nServices are created stopped. Start them with `meshctl stack start` or `meshctl service start`.\n\n' +
        'Example:\n  meshctl import --from ssh://me@swarm1 --secrets ./secrets --dry-run',
    )
    .action(
      withSession(async (session, flags: ImportFlags) =>
        (await import('./import.ts')).importSwarm(session, flags),
      ),
    )
}
