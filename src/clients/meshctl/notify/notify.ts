// The actions of `meshctl notify`. A URL is never printed. A name is checked before it becomes part of a
// path, because the audit log records paths, and the operator may have given a URL as the name.
import { receiverNamePattern, type MessageFormat } from '#model/notify/receiver.ts'
import { humanDuration } from '#model/formats/units.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import { CommandError, exitCodes, usageError } from '../session/command-error.ts'
import { readText } from '../session/read-text.ts'
import { forEachItem, printWarnings, removeEach, type Session } from '../session/session.ts'

interface ReceiverFlags {
  readonly name?: string
  readonly type?: MessageFormat
  readonly caFile?: string
}

/** Adds a receiver, and prints its signing key. */
export async function addReceiver(
  session: Session,
  url: string,
  { name, type, caFile }: ReceiverFlags,
): Promise<void> {
  const { client, io } = session
  const CaPem = caFile === undefined ? undefined : await readText(caFile)
  const Url = (url === '-' ? await io.readSecret('URL: ') : url).trim()
  const added = await client.call('POST /mesh/notifications/receivers', {
    body: { Url, Name: name, Format: type, CaPem },
  })
  const { Name, Format, Address, SigningKey } = added
  const action = added.HasExisted ? 'Changed the CA of' : 'Added'
  io.out(`${action} receiver ${Name} (${Format}, ${Address}).\n`)
  if (SigningKey !== undefined) {
    io.out(`\nSigning key: ${SigningKey}\n\n`)
    io.out('It is shown only now. The receiver needs it to verify messages.\n')
  }
  io.out(`Send a sample with: meshctl notify test ${Name}\n`)
  printWarnings(session, added)
}

const receiverColumns = {
  Name: 'NAME',
  Type: 'TYPE',
  Address: 'ADDRESS',
  Status: 'STATUS',
  LastSent: 'LAST SENT',
  Pending: 'PENDING',
  Error: 'ERROR',
}

const alertColumns = {
  ID: 'ID',
  Severity: 'SEVERITY',
  Since: 'SINCE',
  Title: 'PROBLEM',
  Detail: 'DETAIL',
}

/** Lists the receivers, or the alerts that are firing. */
export async function listReceivers(
  { client, io }: Session,
  flags: ListingOptions & { readonly alerts?: boolean },
): Promise<void> {
  const { Receivers, Alerts } = await client.call('GET /mesh/notifications')
  const ago = (atMs: number): string => `${humanDuration(io.nowMs() - atMs)} ago`
  if (flags.alerts === true) {
    const rows = Alerts.map(({ SinceMs, ...text }) => ({
      fields: { ...text, Since: ago(SinceMs) },
    }))
    return printListing(io, alertColumns, rows, flags)
  }
  const rows = Receivers.map(({ Name, Format, Address, Status, SentAtMs, Pending, Failure }) => ({
    fields: {
      ID: Name,
      Name,
      Type: Format,
      Format,
      Address,
      Status,
      LastSent: SentAtMs === undefined ? 'never' : ago(SentAtMs),
      Pending: String(Pending),
      Error: Failure?.Error ?? '',
    },
  }))
  printListing(io, receiverColumns, rows, flags)
}

/**
 * Checks that each argument is a valid name of a receiver.
 *
 * @throws CommandError (usage) if one is not. It does not quote the text, which may be a secret
 *   URL.
 */
function requireNames(names: readonly string[]): void {
  if (names.every((name) => receiverNamePattern.test(name))) return
  throw usageError('a receiver is given by its name', '`meshctl notify ls` lists the names')
}

/** Removes receivers. */
export async function removeReceivers(session: Session, names: readonly string[]): Promise<void> {
  requireNames(names)
  await removeEach(names, session, (name) =>
    session.client.call('DELETE /mesh/notifications/receivers/{}', name),
  )
}

/** Sends a sample to each named receiver, or to all that are active. It needs no quorum. */
export async function testReceivers(session: Session, names: readonly string[]): Promise<void> {
  requireNames(names)
  const chosen = names.length > 0 ? names : await activeNames(session)
  await forEachItem(chosen, session, async (name) => {
    await session.client.call('POST /mesh/notifications/receivers/{}/test', name)
    session.io.out(`${name} accepted the sample\n`)
  })
}

async function activeNames({ client }: Session): Promise<string[]> {
  // A follower may not have applied the receiver that was just added through another manager.
  const read = (stale: boolean) => client.call('GET /mesh/notifications', { query: { stale } })
  const { Receivers } = await read(false).catch(() => read(true))
  const names = Receivers.flatMap(({ Name, Status }) => (Status === 'inactive' ? [] : Name))
  if (names.length > 0) return names
  const hint = 'add one with `meshctl notify add URL`'
  throw new CommandError(exitCodes.notFound, { what: 'there is no active receiver', hint })
}
