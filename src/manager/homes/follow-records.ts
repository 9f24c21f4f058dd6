// Brings the volumes of the catalog in line with what nodes report and what specs say.
import type { NodeId } from '#mesh/base/ids.ts'
import type { NodeView } from '#model/node.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { confirmsShared } from '#model/volumes/evidence.ts'
import { isLaterEntryOf, isNodeLost } from '#model/volumes/copies.ts'
import { withExcludedParts } from '#model/volumes/excluded-parts.ts'
import { withoutExpiredMark } from '#model/volumes/forced-recovery.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { deviceInSpecs } from '#model/volumes/users.ts'
import type { Volume, VolumeView } from '#model/volumes/volume.ts'
import { candidatesOf, volumeRecordOf, type HomeReader } from './home-store.ts'
import type { HomeStore } from './kept-mounts.ts'
import { withSilentNodes } from './survey.ts'

/**
 * Records what the homes report: the key of a marker, the first data, that a setup has ended, or that a
 * volume is shared after all. A machine that has joined again under a new id gets its volumes back.
 */
export function followRecords(store: HomeStore): void {
  for (const stored of store.volumes.all()) {
    let volume = store.volumes.replace(stored, withDeviceOfSpecs(store, stored.body))
    volume = store.volumes.replace(volume, withRealPath(store, volume))
    volume = store.volumes.replace(volume, withExcludedParts(store.catalog, volume.body))
    if (volume.body.Transfer !== undefined) continue
    volume = store.volumes.replace(volume, withSilentNodes(store, volume))
    volume = store.volumes.replace(volume, withoutExpiredMark(store, volume, store.nowMs))
    const { home } = volume
    if (home === null) followImport(store, volume)
    else if (store.node(home) === undefined) followCandidates(store, volume)
    else if (!followRejoinedHome(store, volume, home)) {
      followHome(store, store.volumes.replace(volume, withHistory(store, volume, home)), home)
    }
  }
}

/** Returns the volume with the `Device` that the specs of its services name. */
function withDeviceOfSpecs({ catalog }: HomeReader, volume: Volume): Volume {
  const Device = deviceInSpecs(catalog, volume)
  if (Device === volume.Device) return volume
  const { Device: _before, ...body } = volume
  return { ...body, ...(Device !== undefined && { Device }) }
}

/**
 * Returns the volume's body with `HasHadData` set once its home reports data in the current epoch.
 * A record from before the current epoch may describe data that an operator has given up.
 */
function withHistory(
  reader: HomeReader,
  { id, name, epoch, body }: VolumeView,
  home: NodeId,
): Volume {
  const { hasData = false, marker, isOpaque } = volumeRecordOf(reader, home, name) ?? {}
  const isCurrent = isOpaque ? body.Setup === undefined : marker?.id === id && marker.epoch >= epoch
  return hasData && isCurrent && !body.HasHadData ? { ...body, HasHadData: true } : body
}

/** Returns the body with `RealPath` as the home reports it. It stays while the data is missing. */
function withRealPath(reader: HomeReader, { name, home, body }: VolumeView): Volume {
  if (home === null) return body
  const { realPath, hasData } = volumeRecordOf(reader, home, name) ?? {}
  const { RealPath: before, ...rest } = body
  if (realPath === undefined) return hasData && before ? rest : body

  const isKnown = before?.Node === home && before.Path === realPath
  return isKnown ? body : { ...rest, RealPath: { Node: home, Path: realPath } }
}

/** Returns the body with `IsFile` as the home reports it. A path that is missing keeps what it was. */
function withPathKind(volume: Volume, { pathKind }: VolumeRecord): Volume {
  if (!isKeptFolder(volume.Name) || pathKind === 'missing') return volume
  const { IsFile: _before, ...body } = volume
  return pathKind === 'file' ? { ...body, IsFile: true } : body
}

function followHome(reader: HomeReader, volume: VolumeView, home: NodeId): void {
  const { id, name, epoch } = volume
  const record = volumeRecordOf(reader, home, name)
  if (record === undefined) return
  const { marker, proof } = record
  const { Setup, IsRestored: _confirmed, ...body } = withPathKind(volume.body, record)
  const hasKey = marker?.id === id && marker.epoch >= epoch && proof !== undefined
  const keyed = hasKey ? { ...body, MarkerKey: { Epoch: epoch, Key: proof.key } } : body
  const isMarked = marker?.id === id && marker.epoch === epoch && record.isUnconfirmed !== true

  // The running task of a folder gives it a home before other nodes have reported it as shared.
  if (Setup === undefined && !(isKeptFolder(name) && record.isShared)) {
    if (hasKey) reader.volumes.replace(volume, keyed)
  } else if (!record.exists) {
    if (record.isOpaque === true) reader.volumes.replace(volume, { ...body, Setup: 'as-is' })
  } else if (record.isShared === true) {
    const sharing = reader.nodes().filter((it) => volumeRecordOf(reader, it.id, name)?.isShared)
    reader.volumes.replace(
      volume,
      confirmsShared(sharing)
        ? { ...body, Home: null, IsShared: true }
        : { ...body, SharedInEpoch: epoch },
    )
  } else if (isMarked || (record.isOpaque === true && Setup === 'as-is')) {
    reader.volumes.replace(volume, keyed)
  }
}

/**
 * Makes a node the volume's home if it is the only eligible and valid candidate. A candidate
 * without proof neither wins, nor hinders the candidate that has proof.
 *
 * @returns Whether the volume has a new home.
 */
function followCandidates(
  reader: HomeReader,
  volume: VolumeView,
  isEligible: (node: NodeView) => boolean = () => true,
): boolean {
  const [found, ...more] = candidatesOf(reader, volume).filter(
    ({ kind, epoch, node }) =>
      kind === 'valid' &&
      epoch === volume.epoch &&
      !isNodeLost(reader, node.id) &&
      isEligible(node),
  )
  if (found === undefined || more.length > 0) return false
  const { Setup: _ended, ...body } = volume.body
  reader.volumes.replace(volume, { ...body, Home: found.node.id })
  return true
}

/**
 * Moves the home to the new entry of a machine that has joined again, and returns whether it did.
 * After `swarm leave` and a join, the machine's former entry stays down. Any other node with the
 * secret has a copy of that disk, which may be old, while the home may only be restarting.
 */
function followRejoinedHome(reader: HomeReader, volume: VolumeView, home: NodeId): boolean {
  const former = reader.node(home)
  if (former?.state !== 'down') return false
  return followCandidates(reader, volume, (node) => isLaterEntryOf(node, former))
}

/**
 * Gives an imported volume its home: the machine that had it in the Swarm, once that machine
 * reports the volume.
 */
function followImport(reader: HomeReader, volume: VolumeView): void {
  const { FormerHost, ...body } = volume.body
  if (FormerHost === undefined) return
  const [found, ...more] = reader.nodes().filter(({ id, hostname }) => {
    const record = volumeRecordOf(reader, id, volume.name)
    const hasLooked = record?.surveys?.includes(volume.id) === true
    return hostname.toLowerCase() === FormerHost && hasLooked && record.exists
  })
  if (found !== undefined && more.length === 0) {
    reader.volumes.replace(volume, { ...body, Home: found.id, Setup: 'as-is' })
  }
}
