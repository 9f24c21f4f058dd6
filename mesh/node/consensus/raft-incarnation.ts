/**
 * A node's Raft ids and Raft files. An incarnation is one period as a manager, with its own id and
 * log. A demoted manager deletes its log, and with it its votes and acknowledgements. Under the
 * same id it could later contradict them, so each promotion takes a new id.
 */
import * as z from 'zod'
import type { Disk } from '../../base/disk.ts'
import type { NodeId } from '../../base/ids.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { RaftId } from '../../raft/types.ts'
import { RaftStorage, type RaftStorageOptions } from '../../storage/raft-storage.ts'
import { decodeJson, encodeJson, isRefused } from '../../wire/frames.ts'

const idChars = 10
/**
 * How many Raft ids a node can use. Each rotation of the 25 characters of a node id gives one Raft
 * id.
 */
const maxIncarnations = 25

/** Returns the Raft id of the node's first incarnation. */
export const raftIdOf = (node: NodeId): RaftId => idAt(node, 0)

/** Returns the Raft ids of all possible incarnations of the node, in order. */
export const raftIdsOf = (node: NodeId): readonly RaftId[] =>
  Array.from({ length: maxIncarnations }, (_, incarnation) => idAt(node, incarnation))

/** Returns the id after `current`, or null if the node has used all of its ids. */
export function nextRaftId(node: NodeId, current: RaftId): RaftId | null {
  const ids = raftIdsOf(node)
  return ids[ids.indexOf(current) + 1] ?? null
}

/**
 * Returns the Raft id of one incarnation, made from ten base-36 characters of the random node id.
 * The result is below 2^52, and never 0.
 */
function idAt(node: NodeId, incarnation: number): RaftId {
  const doubled = node + node
  return Number.parseInt(doubled.slice(incarnation, incarnation + idChars), 36) + 1
}

const idPath = 'raft/id.json'
const logDirectories = ['raft/wal', 'raft/snapshots']

/** The contents of `raft/id.json`. */
export interface RaftIncarnation {
  readonly raftId: RaftId
  /** The log has been created, so a missing log means data loss. */
  readonly hasLog: boolean
}

const idFile: z.ZodType<RaftIncarnation> = z.strictObject({
  raftId: z.int().positive(),
  hasLog: z.boolean().default(false),
})

/** Removes the log and snapshots, which hold secrets. The id stays, so that it is never reused. */
export async function clearRaftLog(disk: Disk): Promise<void> {
  for (const directory of logDirectories) {
    for (const name of await disk.list(directory)) await disk.remove(`${directory}/${name}`)
  }
}

/** Removes all Raft state, including the id. */
export async function clearRaftFiles(disk: Disk): Promise<void> {
  await clearRaftLog(disk)
  await disk.remove(idPath)
}

/**
 * Loads the incarnation that the log on disk belongs to. It is saved before a node becomes a
 * manager. There is no fallback, because under another id the node could repeat a vote.
 *
 * @throws MeshError `storage/corrupt` if the file is missing or malformed.
 */
export async function loadRaftIncarnation(disk: Disk): Promise<RaftIncarnation> {
  const bytes = await disk.read(idPath)
  if (bytes === null) throw idFileError('it is missing')
  const decoded = decodeJson(idFile, bytes)
  if (!isRefused(decoded)) return decoded
  throw idFileError(decoded.refused)
}

function idFileError(what: string): MeshError {
  const hint = `restore ${idPath} from a copy; or remove this node, empty its data directory and join again; or, if no other manager is left: meshd up --force-new-cluster`
  return new MeshError({ code: 'storage/corrupt', path: idPath, what, hint })
}

/** Durably replaces `raft/id.json`. */
export async function saveRaftIncarnation(disk: Disk, incarnation: RaftIncarnation): Promise<void> {
  await disk.replace(idPath, encodeJson(incarnation))
}

/**
 * Opens the incarnation's log, and creates it on first use.
 *
 * @throws MeshError `storage/corrupt` if a log was created and is now missing.
 */
export async function openRaftLog(
  incarnation: RaftIncarnation,
  deps: Omit<RaftStorageOptions, 'mustExist'>,
): Promise<RaftStorage> {
  const storage = await RaftStorage.open({ ...deps, mustExist: incarnation.hasLog })
  if (incarnation.hasLog) return storage
  await storage.create()
  await saveRaftIncarnation(deps.disk, { ...incarnation, hasLog: true })
  return storage
}
