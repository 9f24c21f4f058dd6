import type { Command } from 'commander'
import { listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listImages, pushImages, removeImages } from './images.ts'

const pushHelp = `
The image comes from the engine that docker uses, or from the default one if that is meshd.
Services then get it from the managers, and no registry is consulted for its name.

Example:
  docker build -t shop/web:2 . && meshctl image push shop/web:2`

/** Declares `meshctl image` and its subcommands. */
export function addImageCommands(program: Command, withSession: WithSession): void {
  const image = program.command('image').description('Deliver images without a registry')
  image
    .command('push <image...>')
    .description('Send the cluster the layers of local images that it lacks')
    .option('-q, --quiet', 'Print only the pinned references')
    .addHelpText('after', pushHelp)
    .action(withSession(pushImages))
  image
    .command('ls')
    .description('List the pushed images, and how many managers have each')
    .option('--unused', 'List only those that no service runs or can roll back to')
    .option('-q, --quiet', 'Print only references')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listImages))
  image
    .command('rm <image...>')
    .description('Remove pushed images by name or digest; services keep those that they need')
    .action(withSession(removeImages))
}
