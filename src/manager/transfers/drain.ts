// Moves volumes off drained nodes, or records why they stay.
import { generateId } from '#mesh/base/ids.ts'
import type { CatalogIndex } from '#mesh/catalog/types.ts'
import { typedBody } from '#model/catalog-object.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { onDrainLabel, readLabel } from '#model/labels/service-labels.ts'
import { stackOfService } from '#model/service.ts'
import {
  findImmovable,
  groupOf,
  startTransfer,
  type VolumeGroup,
} from '#model/volumes/transfer-groups.ts'
import { replicaName, type DrainState } from '#model/volumes/transfer.ts'
import type { Volume, VolumeView } from '#model/volumes/volume.ts'
import { keepsVolumes, type HomeStore } from '../homes/kept-mounts.ts'
import { stackMountsOf } from '../homes/stack-home.ts'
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

/** Starts the moves of the volumes on drained nodes that a service uses. Those of a stack share one. */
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
  const ofStacks = new Map<string, VolumeGroup[]>()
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
    if (current.some(({ body }) => body.Transfer !== undefined)) continue

    // A member starts at once, because the next member must see that it is about to stop.
    const group = { volumes: current, users }
    const reason = findReasonToStay(store, group)
    const stackHome = stackHomeOf(store, group)
    if (reason !== null) markStaying(store, group, reason)
    else if (stackHome === undefined) moveGroup(pass, group)
    else ofStacks.getOrInsertComputed(stackHome, () => []).push(group)
  }

  for (const groups of ofStacks.values()) {
    for (const group of joinGroups(pass, groups)) moveGroup(pass, group)
  }
}

/** Returns why a group cannot begin to move, or null. */
function findReasonToStay(store: HomeStore, group: VolumeGroup): DrainState | null {
  if (group.users.length === 0) return { Reason: 'no service uses it' }
  const WaitsFor = findAwaitedMember(store, group)
  if (WaitsFor !== null) return { Reason: `${replicaName(WaitsFor)} is away`, WaitsFor }
  const obstacle = findObstacle(store, group)
  return obstacle === null ? null : { Reason: obstacle }
}

function markStaying(store: HomeStore, { volumes }: VolumeGroup, drain?: DrainState): void {
  for (const volume of volumes) store.volumes.replace(volume, withDrain(volume.body, drain))
}

/** Names the stack and the home whose data a group is. Undefined outside a stack, and for members. */
function stackHomeOf(store: HomeStore, { volumes, users }: VolumeGroup): string | undefined {
  const [stack] = users.flatMap(({ service }) => stackOfService(service) ?? [])
  const isMember = users.some(({ service }) => stackMountsOf(store, service).length === 0)
  return stack === undefined || isMember ? undefined : `${stack} ${volumes[0]?.home}`
}

/** Joins the groups of one stack, as far as a node fits them together. Constraints may keep some apart. */
function joinGroups(pass: TransferPass, groups: readonly VolumeGroup[]): VolumeGroup[] {
  const joined: VolumeGroup[] = []
  for (const group of groups) {
    const joinedWith = ({ volumes, users }: VolumeGroup): VolumeGroup => ({
      volumes: [...volumes, ...group.volumes],
      users: [...users, ...group.users],
    })
    const fits = (other: VolumeGroup): boolean =>
      !('reason' in pickDestination(pass, joinedWith(other), []))
    const other = joined.find(fits)
    if (other === undefined) joined.push(group)
    else joined[joined.indexOf(other)] = joinedWith(other)
  }
  return joined
}

/** Starts the move of a group to the best node that has not failed it, or records why there is none. */
function moveGroup(pass: TransferPass, group: VolumeGroup): void {
  const { store } = pass
  const MaxBytes = clusterOf(store.catalog)?.volumeMoveLimit ?? 0
  const stored = group.volumes[0]?.body.Drain
  const earlier = stored?.WaitsFor === undefined ? stored : undefined
  const isWaiting = earlier?.MaxBytes === MaxBytes && !isRetryDue(store, earlier)
  const Tried = isWaiting ? (earlier.Tried ?? []) : []
  const node = pickDestination(pass, group, Tried)
  if ('reason' in node) {
    return markStaying(store, group, isWaiting ? earlier : { Reason: node.reason })
  }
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
