// What a node remembers about the end of a cluster, in its data directory.
import * as z from 'zod'
import type { Disk } from '#mesh/base/disk.ts'
import { decodeJson, encodeJson, isRefused } from '#mesh/wire/frames.ts'
import { succession } from '#mesh/wire/succession-message.ts'

const membershipPath = 'former-membership.json'
const statementPath = 'succession.json'

const formerMembership = z.object({ clusterId: z.string(), nodeId: z.string() })
const savedStatement = z.object({ succession, isOverruled: z.boolean() })

/** The ids that a node had in the cluster which it has left, because no manager answered. */
export type FormerMembership = Readonly<z.infer<typeof formerMembership>>

/** A statement that this node has received, and whether `--force-new-cluster` has overruled it. */
export type SavedSuccession = Readonly<z.infer<typeof savedStatement>>

/** Reads a file. A damaged one counts as absent, because it must not prevent a start. */
async function load<T>(disk: Disk, path: string, schema: z.ZodType<T>): Promise<T | null> {
  const bytes = await disk.read(path)
  const decoded = bytes && decodeJson(schema, bytes)
  return decoded === null || isRefused(decoded) ? null : decoded
}

export const loadFormerMembership = (disk: Disk): Promise<FormerMembership | null> =>
  load(disk, membershipPath, formerMembership)

export const saveFormerMembership = (disk: Disk, membership: FormerMembership): Promise<void> =>
  disk.replace(membershipPath, encodeJson(membership))

export const loadSuccession = (disk: Disk): Promise<SavedSuccession | null> =>
  load(disk, statementPath, savedStatement)

export const saveSuccession = (disk: Disk, saved: SavedSuccession): Promise<void> =>
  disk.replace(statementPath, encodeJson(saved))

/** Forgets a received statement, when the node leaves its cluster. */
export const removeSuccession = (disk: Disk): Promise<void> => disk.remove(statementPath)
