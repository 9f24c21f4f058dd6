// The names of the folders in a volume's directory that hold a copy of its data.

/** The folder that containers mount. */
export const dataFolder = '_data'

/** Whether a folder is removed after seven days. The others that were set aside stay. */
export const isExpiring = (name: string): boolean => name.startsWith('old-')

/** Names a copy that is set aside at this time. An `old` one expires, and a `kept` one does not. */
export const copyName = (kind: 'old' | 'kept', atMs: number): string =>
  `${kind}-${new Date(atMs).toISOString().replaceAll(':', '')}`

/** A record lists at most this many folders that were set aside. */
export const maxListedFolders = 32

/**
 * Returns when a folder was set aside, or null if that is not the name of such a folder. A name that
 * it accepts is a single path element.
 *
 * @param name - `old-TIME` or `kept-TIME`, with an ISO 8601 time without colons, or `replaced-MILLISECONDS`.
 */
export function setAsideAtMs(name: string): number | null {
  const [, replacedMs] = /^replaced-(\d{1,14})$/.exec(name) ?? []
  if (replacedMs !== undefined) return Number(replacedMs)
  const [, hour, minute, second] =
    /^(?:old|kept)-(\d{4}-\d\d-\d\dT\d\d)(\d\d)(\d\d\.\d{3}Z)$/.exec(name) ?? []
  const atMs = hour === undefined ? Number.NaN : Date.parse(`${hour}:${minute}:${second}`)
  return Number.isNaN(atMs) ? null : atMs
}
