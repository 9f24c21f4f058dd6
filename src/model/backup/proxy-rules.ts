// Which requests of restic's REST protocol a manager passes from a worker to a target. rclone's
// `--append-only` is only a second check: it knows neither runs nor the kinds of files.

/** The folders of a restic repository that a backup adds to. */
export type AddedFileType = 'data' | 'index' | 'snapshots' | 'locks'

/**
 * A request of restic's REST protocol that a worker may send. It names only one repository's own
 * files.
 */
export type ProxyRequest =
  | { readonly kind: 'list' | 'read' }
  | { readonly kind: 'add'; readonly type: AddedFileType; readonly name: string }
  | { readonly kind: 'unlock'; readonly name: string }

/**
 * The most files that one run may add, repeated attempts included, and the largest size of each. restic
 * adds a pack for each 16 MiB, a lock every five minutes, and an index at least every ten.
 */
export const addLimits: Readonly<Record<AddedFileType, { files: number; bytes: number }>> = {
  data: { files: 1_000_000, bytes: 4 * 2 ** 30 },
  index: { files: 5000, bytes: 64 * 2 ** 20 },
  snapshots: { files: 16, bytes: 4096 },
  locks: { files: 1000, bytes: 4096 },
}

/** Size of the smallest valid restic file. Every file has a nonce and a MAC of 16 bytes each. */
const minFileBytes = 33

const pathPattern = /^\/(?<type>data|index|snapshots|locks|keys)\/(?<name>[\da-f]{64})?$/

/**
 * Classifies a request, or returns null for one that no worker may send. No worker writes `config` or
 * a key, and none deletes anything but a lock.
 *
 * @param length - The `content-length` field.
 */
export function classifyRequest(method = '', path = '', length = ''): ProxyRequest | null {
  const isRead = method === 'GET' || method === 'HEAD'
  if (path === '/config') return isRead ? { kind: 'read' } : null
  const { type: folder, name } = pathPattern.exec(path)?.groups ?? {}
  if (folder === undefined) return null
  if (name === undefined) return method === 'GET' ? { kind: 'list' } : null
  if (isRead) return { kind: 'read' }
  if (method === 'DELETE') return folder === 'locks' ? { kind: 'unlock', name } : null
  if (method !== 'POST' || folder === 'keys') return null
  const type = folder as AddedFileType
  const fits = Number(length) >= minFileBytes && Number(length) <= addLimits[type].bytes
  return fits ? { kind: 'add', type, name } : null
}
