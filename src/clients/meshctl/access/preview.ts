// Shows what a command opens and closes.
import type { AccessPreview, AccessProposal } from '#model/responses/access.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import { printWarnings, type CliIo, type Session } from '../session/session.ts'

/**
 * Asks the API what a change would open and close.
 *
 * @param onUnknown - Gets the reason if the API cannot tell.
 */
export async function previewAccess(
  { client }: Session,
  body: AccessProposal,
  onUnknown: (reason: string) => AccessPreview,
): Promise<AccessPreview> {
  try {
    return await client.call('POST /mesh/access/validate', { body })
  } catch (error) {
    if (refusalOf(error)?.status !== 413) throw error
    return onUnknown('the change is too large')
  }
}

/** Prints the changes and the warnings of a preview. */
export function printPreview(session: Session, preview: AccessPreview): void {
  printAccessChanges(
    session.io,
    preview.Changes.map(({ Text }) => Text),
  )
  printWarnings(session, preview)
}

/** Prints the lines of `describeWayChange` under a heading, or nothing if there are none. */
export function printAccessChanges(
  io: CliIo,
  lines: readonly string[],
  stream: 'out' | 'err' = 'out',
): void {
  if (lines.length > 0) io[stream](`${['Access:', ...lines].join('\n  ')}\n`)
}
