import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import { humanDuration, parseGoDuration } from '#model/formats/units.ts'
import { invalidValue } from '../session/command-error.ts'

/** The help of `--at`. */
export const backupTimeHelp =
  'Use the backup with this ID, or the last backup up to this time: 2026-12-24, 2026-12-24T18:00:00Z, or 3h for three hours ago'

/**
 * Converts `--at` to an RFC 3339 time or the id of a backup. A time without a zone is local, and
 * includes all of its day or minute.
 *
 * @throws CommandError (usage) if it is malformed.
 */
export function parseBackupTime(text: string | undefined, nowMs: number): string | undefined {
  if (text === undefined) return undefined
  const isBackupId = /^[\da-f]{8}(?:[\da-f]{56})?$/.test(text)
  if (isBackupId || parseRfc3339(text) !== null) return text

  const agoMs = parseGoDuration(text, { allowDays: true })
  if (agoMs !== null) return formatRfc3339(nowMs - Math.abs(agoMs))

  const [, day, minute = '23:59', second = ':59', zone = ''] =
    /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d)? ?(Z|[+-]\d\d:\d\d)?)?$/.exec(text) ?? []
  const atMs = /^\d{10}$/.test(text)
    ? Number(text) * 1000
    : Date.parse(`${day}T${minute}${second}${zone}`)
  if (!Number.isNaN(atMs)) return formatRfc3339(atMs)
  throw invalidValue(
    '--at',
    text,
    'write 2026-12-24, 2026-12-24T18:00:00Z, 3h, or the ID of a backup',
  )
}

/**
 * Formats the age of a backup, such as `14 minutes old (2026-12-26T20:16:12Z)`. Both times are RFC
 * 3339.
 */
export function describeAge(takenAt: string, now: string): string {
  const takenAtMs = parseRfc3339(takenAt) ?? 0
  const nowMs = parseRfc3339(now) ?? 0
  return `${humanDuration(nowMs - takenAtMs)} old (${formatRfc3339(takenAtMs).replace(/\.\d+/, '')})`
}
