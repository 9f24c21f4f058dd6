// The files in the data directory that make a machine a cluster member.
import * as z from 'zod'
import type { Disk } from '../base/disk.ts'
import { MeshError } from '../base/mesh-error.ts'
import { encodeIdentity, identityFile, type NodeIdentity } from '../identity/node-identity.ts'
import type { ProtectedFiles } from '../storage/autolock-disk.ts'
import { storageKeyPath } from '../storage/storage-key.ts'
import { decodeJson, encodeJson, isRefused } from '../wire/frames.ts'
import { memberAddress } from '../wire/member-address.ts'
import { clearRaftFiles } from './consensus/raft-incarnation.ts'
import { removeCatalogCache } from './replica/catalog-cache.ts'

/** What a node saves so that it can restart without a join token. */
export interface NodeState {
  readonly identity: NodeIdentity
  readonly knownPeers: KnownPeers
}

const identityPath = 'identity.json'
const knownPeersPath = 'members.json'
/**
 * A marker file that exists while a node joins or leaves. A missing state file then means an
 * interruption, not data loss.
 */
const transitionMarkerPath = 'unsettled'

/** The files that autolock encrypts: the private keys, the gossip keys and the storage key. */
export const protectedFiles: ProtectedFiles = {
  paths: [identityPath, knownPeersPath, storageKeyPath],
  anchor: identityPath,
  pendingMarker: transitionMarkerPath,
}

const knownPeersFile = z.strictObject({
  /** AES-256 keys in base64. The first one encrypts. */
  gossipKeys: z.array(z.base64()).min(1).max(16).readonly(),
  members: z.array(memberAddress).max(10_000).readonly(),
})

/** The content of `members.json`: what a node needs to reach its peers before it has a catalog. */
export type KnownPeers = Readonly<z.infer<typeof knownPeersFile>>

/**
 * Returns the saved state, or null if the node is not a member.
 *
 * @throws MeshError `storage/corrupt` if a file is damaged, or only one of the two exists.
 */
export async function loadNodeState(disk: Disk): Promise<NodeState | null> {
  const identity = await load(disk, identityPath, identityFile)
  const knownPeers = await load(disk, knownPeersPath, knownPeersFile)
  if (identity !== null && knownPeers !== null) return { identity, knownPeers }
  const isNew = identity === null && knownPeers === null
  if (isNew || (await disk.read(transitionMarkerPath)) !== null) return null
  // Bootstrapping now would overwrite the existing cluster's log.
  throw corruptError(identity === null ? identityPath : knownPeersPath, 'it is missing')
}

/** Saves a new member's state. After a crash in between, the node starts as a non-member. */
export async function saveNodeState(disk: Disk, state: NodeState): Promise<void> {
  await disk.replace(transitionMarkerPath, new Uint8Array())
  await saveKnownPeers(disk, state.knownPeers)
  await saveIdentity(disk, state.identity)
  await disk.remove(transitionMarkerPath)
}

/** Atomically replaces `identity.json`. */
export async function saveIdentity(disk: Disk, identity: NodeIdentity): Promise<void> {
  await disk.replace(identityPath, encodeJson(encodeIdentity(identity)))
}

/** Atomically replaces `members.json`. */
export async function saveKnownPeers(disk: Disk, known: KnownPeers): Promise<void> {
  await disk.replace(knownPeersPath, encodeJson(known))
}

/**
 * Deletes the node's cluster state. The identity goes first, because the rest is ignored without
 * it. The autolock disk finishes the reset by deleting its own keys and lock.
 */
export async function clearNodeState(disk: Disk): Promise<void> {
  await disk.replace(transitionMarkerPath, new Uint8Array())
  await disk.remove(identityPath)
  await disk.remove(knownPeersPath)
  await removeCatalogCache(disk)
  await clearRaftFiles(disk)
}

async function load<T>(disk: Disk, path: string, schema: z.ZodType<T>): Promise<T | null> {
  const bytes = await disk.read(path)
  if (bytes === null) return null
  const decoded = decodeJson(schema, bytes)
  if (!isRefused(decoded)) return decoded
  throw corruptError(path, decoded.refused)
}

function corruptError(path: string, what: string): MeshError {
  const hint = `restore ${path} from a copy; or remove this node, empty its data directory and join again`
  return new MeshError({ code: 'storage/corrupt', path, what, hint })
}
