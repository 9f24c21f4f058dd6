import type { Command } from 'commander'
import { listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listImages, pushImages, removeImages } from './images.ts'

const pushHelp = `
The image is read from the engine of your current Docker context. If that context
points to meshd, the default context is used instead. After the push, nodes get
an image of that name from the managers, and no longer ask a registry.

Example:
  docker build -t shop/web:2 . && meshctl image push shop/web:2`

/** Declares `meshctl image` and its subcommands. */
export function addImageCommands(program: Command, withSession: WithSession): void {
  const image = program
    .command('image')
    .description('Store images in the cluster, without a registry')
  image
    .command('push <image...>')
    .description('Upload local images to the cluster; only the missing layers are sent')
    .option('-q, --quiet', 'Print only the name and digest of each image')
    .addHelpText('after', pushHelp)
    .action(withSession(pushImages))
  image
    .command('ls')
    .description('List the pushed images, and how many managers have a copy of each')
    .option('--unused', 'List only the images that no service runs or can roll back to')
    .option('-q, --quiet', 'Print only references')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listImages))
  image
    .command('rm <image...>')
    .description(
      'Remove pushed images by name or digest; an image stays available to the services that still need it',
    )
    .action(withSession(removeImages))
}
