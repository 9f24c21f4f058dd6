// Moves volumes off drained nodes, or records why they stay.
import { generateId } from '#mesh/base/ids.ts'
import type { CatalogIndex } from '#mesh/catalog/types.ts'
import { typedBody } from '#model/catalog-object.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { onDrainLabel, readLabel } from '#model/labels/service-labels.ts'
import {
  findImmovable,
  groupOf,
  startTransfer,
  type VolumeGroup,
} from '#model/volumes/transfer-groups.ts'
import { replicaName, type DrainState } from '#model/volumes/transfer.ts'
import type { Volume, VolumeView } from '#model/volumes/volume.ts'
import { keepsVolumes, type HomeStore } from '../homes/kept-mounts.ts'
import { isRetryDue } from './advance.ts'
import { findAwaitedMember } from './awaited-member.ts'
import { isGone, pickDestination, type TransferPass } from './destination.ts'

const volumesByHome: CatalogIndex = {
  kind: 'volume',
  keyOf: (object) => typedBody('volume', object).Home ?? undefined,
}

const stayingVolumes: CatalogIndex = {
  kind: 'volume',
  keyOf: (object) => typedBody('volume', object).Drain && '',
}

/** Starts a move for each group of volumes on a drained node that a service uses. */
export function drainVolumes(pass: TransferPass): void {
  const { store } = pass
  const { catalog } = store
  const isDrained = ({ home }: VolumeView): boolean =>
    home !== null && keepsVolumes(store) && store.node(home)?.availability === 'drain'
  const drained = store.nodes().filter(({ availability }) => availability === 'drain')
  const stored = [
    ...drained.flatMap(({ id }) => catalog.lookup(volumesByHome, id)),
    ...catalog.lookup(stayingVolumes, ''),
    // A drain that has ended may have failed in this pass.
    ...store.volumes.edited(),
  ]
  const seen = new Set<string>()
  for (const { id } of stored) {
    const volume = store.volumes.get(id)
    if (volume === undefined || seen.has(id) || volume.body.Transfer !== undefined) continue
    if (!isDrained(volume)) {
      store.volumes.replace(volume, withDrain(volume.body, undefined))
      continue
    }
    const { volumes, users } = groupOf(catalog, volume)
    const current = volumes.flatMap((member) => store.volumes.get(member.id) ?? [])
    for (const member of current) seen.add(member.id)
    if (current.every(({ body }) => body.Transfer === undefined)) {
      drainGroup(pass, { volumes: current, users })
    }
  }
}

function drainGroup(pass: TransferPass, group: VolumeGroup): void {
  const { store } = pass
  const stay = (drain: DrainState | undefined): void => {
    for (const volume of group.volumes) store.volumes.replace(volume, withDrain(volume.body, drain))
  }
  if (group.users.length === 0) return stay({ Reason: 'no service uses it' })
  const WaitsFor = findAwaitedMember(store, group)
  if (WaitsFor !== null) return stay({ Reason: `${replicaName(WaitsFor)} is away`, WaitsFor })
  const obstacle = findObstacle(store, group)
  if (obstacle !== null) return stay({ Reason: obstacle })

  const MaxBytes = clusterOf(store.catalog)?.volumeMoveLimit ?? 0
  const stored = group.volumes[0]?.body.Drain
  const earlier = stored?.WaitsFor === undefined ? stored : undefined
  const isWaiting = earlier?.MaxBytes === MaxBytes && !isRetryDue(store, earlier)
  const Tried = isWaiting ? (earlier.Tried ?? []) : []
  const node = pickDestination(pass, group, Tried)
  if ('reason' in node) return stay(isWaiting ? earlier : { Reason: node.reason })
  const fields = { Id: generateId(store.random), To: node.id, StartedAt: store.timestamp, MaxBytes }
  for (const [volume, body] of startTransfer(group, { ...fields, Cause: 'drain' })) {
    store.volumes.replace(volume, withDrain(body, earlier && { ...earlier, Tried }))
  }
}

function findObstacle(store: HomeStore, { volumes, users }: VolumeGroup): string | null {
  const staying = users.find(({ service }) => readLabel(service.labels, onDrainLabel) === 'stay')
  if (staying !== undefined) return `${staying.service.name} has ${onDrainLabel}=stay`
  const immovable = volumes.map((volume) => findImmovable(store.observed, volume)).find(Boolean)
  if (immovable) return immovable
  if (isGone(store, volumes[0]?.home ?? null)) return 'its home is down'
  return volumes.some(({ body }) => body.Setup) ? 'its home has not set it up yet' : null
}

const withDrain = ({ Drain: _earlier, ...body }: Volume, Drain: DrainState | undefined): Volume =>
  Drain === undefined ? body : { ...body, Drain }
