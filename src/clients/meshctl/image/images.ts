// `image push`, `image ls` and `image rm`.
import { statSync } from 'node:fs'
import { orNull } from '#mesh/base/mesh-error.ts'
import { humanBytes, humanDuration } from '#model/formats/units.ts'
import { describeImageUsers, type ApiImage } from '#model/responses/images.ts'
import { rankPlatforms } from '../../compose/stack/platforms.ts'
import { capitalize } from '../output/format.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import { CommandError, toCommandError } from '../session/command-error.ts'
import { forEachItem, printWarnings, type Session } from '../session/session.ts'
import { inspectLocalImage, selectPlatform, type LocalImage } from './local-image.ts'
import { pushImage } from './push.ts'

export function pushImages(
  session: Session,
  names: readonly string[],
  { quiet = false }: { readonly quiet?: boolean },
): Promise<void> {
  return forEachItem(names, session, async (name) => {
    const image = await findImage(session, name)
    const { reference } = await pushImage(session, name, image, { isQuiet: quiet })
    if (quiet) session.io.out(`${reference}\n`)
  })
}

/** Finds the local image of a name. Of several platforms, it takes the platform of most nodes. */
async function findImage({ io, client }: Session, name: string): Promise<LocalImage> {
  const image = await inspectLocalImage(io, name).catch((error: unknown) => {
    if (!isFile(name)) throw error
    const { exitCode, text } = toCommandError(error)
    const hint = `${name} is a file; run \`docker load -i ${name}\` first, and push the name that it prints`
    throw new CommandError(exitCode, { ...text, hint })
  })
  if (image.Descriptor === undefined) return image

  const nodes = (await client.call('GET /nodes')).map(({ Description }) => Description)
  return selectPlatform(io, image, rankPlatforms([], nodes))
}

const isFile = (path: string): boolean => orNull(() => statSync(path))?.isFile() === true

const columns = {
  Name: 'NAME',
  Digest: 'DIGEST',
  Platform: 'PLATFORM',
  Size: 'SIZE',
  Pushed: 'PUSHED',
  Copies: 'COPIES',
  Services: 'SERVICES',
}

export async function listImages(
  { io, client }: Session,
  options: ListingOptions & { readonly unused?: boolean },
): Promise<void> {
  const all = await client.call('GET /mesh/images', { query: { copies: options.quiet !== true } })
  const images = all.filter(({ Services }) => options.unused !== true || Services.length === 0)
  const rows = images.map((image) => {
    const { Name, IsTagged, Digest } = image
    const fields = {
      ID: IsTagged ? Name : `${Name}@${Digest}`,
      Name,
      Tagged: String(IsTagged),
      Digest,
      Platform: image.Platform,
      Size: humanBytes(image.Size),
      Pushed: `${capitalize(humanDuration(io.nowMs() - Date.parse(image.PushedAt)))} ago`,
      Copies: copiesOf(image),
      Services: image.Services.join(', '),
    }
    const title = IsTagged ? Name : `${Name} (earlier)`
    return {
      fields,
      tableOverrides: {
        Name: title,
        Digest: Digest.slice(7, 19),
        Services: describeImageUsers(image),
      },
    }
  })
  printListing(io, columns, rows, options)
}

function copiesOf({ Copies }: ApiImage): string {
  if (Copies === undefined) return ''
  const { Complete, Incomplete, Unknown } = Copies
  return `${Complete.length}/${Complete.length + Incomplete.length + Unknown.length}`
}

export function removeImages(session: Session, references: readonly string[]): Promise<void> {
  return forEachItem(references, session, async (reference) => {
    const removal = await session.client.call('DELETE /mesh/images/{*}', reference)
    for (const name of removal.Untagged) session.io.out(`Untagged: ${name}\n`)
    for (const digest of removal.Deleted) session.io.out(`Deleted: ${digest}\n`)
    printWarnings(session, removal)
  })
}
