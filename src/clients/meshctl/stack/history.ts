// `stack history`: lists the releases of a stack.
import { abbreviateImage } from '#model/formats/image-reference.ts'
import { humanDuration } from '#model/formats/units.ts'
import type { ReleaseRecord } from '#model/responses/releases.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import type { Session } from '../session/session.ts'

const columns = {
  ID: 'RELEASE',
  Created: 'CREATED',
  User: 'USER',
  State: 'STATE',
  Images: 'NEW IMAGES',
  RestorePoint: 'RESTORE POINT',
  Note: 'NOTE',
}

/** Prints the releases of a stack, the newest first. */
export async function printHistory(
  { client, io }: Session,
  stack: string,
  flags: ListingOptions,
): Promise<void> {
  const releases = await client.call('GET /mesh/releases/{}', stack)
  const rows = releases.map((release) => ({
    fields: {
      ID: String(release.Number),
      Created: `${humanDuration(release.AgeMs)} ago`,
      User: release.User ?? '',
      State: release.State,
      Images: [...new Set(release.Images.map(({ Image }) => abbreviateImage(Image)))].join(', '),
      RestorePoint: release.HasRestorePoint ? 'yes' : 'no',
      Note: noteOf(release),
    },
  }))
  printListing(io, columns, rows, flags)
}

function noteOf({ Rollback, Cause, Obstacle, HasLostRestorePoint }: ReleaseRecord): string {
  const target = Rollback?.To === undefined ? '' : ` to ${Rollback.To}`
  return [
    Rollback && `rollback${target}${Rollback.HasData ? ', with data' : ''}`,
    Cause?.Reason,
    HasLostRestorePoint && 'its restore point was removed for room',
    Obstacle && `cannot be deployed: ${Obstacle}`,
  ]
    .filter(Boolean)
    .join('; ')
}
