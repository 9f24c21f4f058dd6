// Shows what a command opens and closes.
import type { AccessPreview, AccessProposal } from '#model/responses/access.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import { printWarnings, type CliIo, type Session } from '../session/session.ts'

/** By status: why the API has no preview of a change that it would accept. */
const reasons: Readonly<Record<number, string>> = {
  404: 'the manager needs meshd 0.9 for that',
  413: 'the change is too large',
}

/**
 * Asks the API what a change would open and close.
 *
 * @param onUnknown - Gets the reason if the API cannot tell. By default, a warning says so.
 */
export async function previewAccess(
  { client }: Session,
  body: AccessProposal,
  onUnknown: (reason: string) => AccessPreview = unknownPreview,
): Promise<AccessPreview> {
  try {
    return await client.call('POST /mesh/access/validate', { body })
  } catch (error) {
    const reason = reasons[refusalOf(error)?.status ?? 0]
    if (reason === undefined) throw error
    return onUnknown(reason)
  }
}

/** Returns a preview that only warns that the changes are not known. */
export function unknownPreview(reason: string): AccessPreview {
  return { Changes: [], Warnings: [`what opens and closes is not known, because ${reason}`] }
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
export function printAccessChanges(io: CliIo, lines: readonly string[]): void {
  if (lines.length > 0) io.out(`${['Access:', ...lines].join('\n  ')}\n`)
}
