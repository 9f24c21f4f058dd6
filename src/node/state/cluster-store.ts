import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { Revision } from '#mesh/base/revision.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { restoringKey } from '#mesh/discovery/limits.ts'
import type { DiscoveryRecord } from '#mesh/discovery/types.ts'
import type { Member } from '#mesh/membership/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import {
  edgeContainerPrefix,
  listedRecordKey,
  type ContainerListing,
  type EdgeContainerRecord,
} from '#model/edge/container-record.ts'
import type {
  AddressRecord,
  ClusterView,
  ContainerRecord,
  NodeContact,
  NodeRecord,
  ObservedKey,
  RestorePointRecord,
  TaskRecord,
  TransferRecord,
  VolumeRecord,
} from '#model/observed.ts'
import { tasksByNode, tasksByService } from '#model/task.ts'
import { isProofValid } from '#wire/marker-proof.ts'
import {
  decodeAddressRecord,
  decodeContainerRecord,
  decodeEdgeContainerRecord,
  decodeNodeRecord,
  decodeRestorePointRecord,
  decodeTaskRecord,
  decodeTransferRecord,
  decodeVolumeRecord,
} from '#wire/records.ts'

const taskIndexes = [tasksByNode, tasksByService]
const taskPrefix = 'task/'
const volumePrefix = 'volume/'
const transferPrefix = 'transfer/'
const restorePointPrefix = 'restore-point/'
const addressPrefix = 'address/'
const containerPrefix = 'container/'
/**
 * Matches the key of a container's record. A container id is longer than a task id, so that a
 * record cannot pass for a task.
 */
const containerKey = /^container\/[0-9a-f]{64}$/
const edgeContainerKey = /^edge\/container\/[0-9a-f]{12}$/

/**
 * This node's current view of the cluster. It combines the replicated catalog with observed state:
 * gossiped records, SWIM membership, and data path and manager probes.
 *
 * It is level-triggered: listeners learn only that something changed, and read `view` again. Its
 * revisions tell them what.
 */
export class ClusterStore implements Disposable {
  readonly #catalog = new CatalogView()
  readonly #members = new Map<NodeId, Member>()
  /**
   * The gossiped task records, by publishing node and then by task id, so that no node can
   * overwrite another node's record.
   */
  readonly #tasks = new Map<NodeId, Map<string, TaskRecord>>()
  readonly #containers = new Map<NodeId, Map<string, ContainerRecord>>()
  readonly #edgeContainers = new Map<NodeId, Map<string, EdgeContainerRecord>>()
  readonly #listings = new Map<NodeId, ContainerListing>()
  readonly #volumes = new Map<NodeId, Map<string, VolumeRecord>>()
  readonly #transfers = new Map<NodeId, Map<string, TransferRecord>>()
  readonly #restorePoints = new Map<NodeId, Map<string, RestorePointRecord>>()
  readonly #addresses = new Map<NodeId, Map<string, AddressRecord>>()
  readonly #nodes = new Map<NodeId, NodeRecord>()
  readonly #restoring = new Set<NodeId>()
  readonly #dataPath = new Map<NodeId, boolean>()
  readonly #contacts = new Map<NodeId, NodeContact>()
  /** The epoch of the daemon that published each task record. */
  readonly #epochs = new WeakMap<TaskRecord, number>()
  readonly #confirmedEpochs = new Map<NodeId, number>()
  readonly #listeners = new Set<() => void>()
  readonly #unsubscribes: readonly (() => void)[]
  #voters: ReadonlySet<NodeId> | undefined
  #revision = new Revision<ObservedKey>()

  constructor(node: Pick<MeshNode, 'watchCatalog' | 'watchMembers' | 'watchRecords'>) {
    this.#unsubscribes = [
      node.watchCatalog((delta) => {
        this.#catalog.apply(delta)
        // The first lookup builds an index in one go. That must not wait until this node leads.
        if (delta.reset) for (const index of taskIndexes) this.#catalog.lookup(index, '')
        this.#notify()
      }),
      node.watchMembers((members) => {
        for (const member of members) this.#members.set(member.id, member)
        this.#notify(members.map(({ id }) => ({ map: 'members', node: id })))
      }),
      node.watchRecords((records) => {
        this.#notify(records.flatMap((record) => this.#applyRecord(record) ?? []))
      }),
    ]
  }

  /**
   * The catalog and the observed state. It is a live view, not a snapshot: its maps change with the
   * store.
   */
  get view(): ClusterView {
    return {
      catalog: this.#catalog,
      observed: {
        members: this.#members,
        tasks: this.#tasks,
        containers: this.#containers,
        listings: this.#listings,
        volumes: this.#volumes,
        transfers: this.#transfers,
        restorePoints: this.#restorePoints,
        addresses: this.#addresses,
        nodes: this.#nodes,
        restoring: this.#restoring,
        dataPath: this.#dataPath,
        contacts: this.#contacts,
        voters: this.#voters,
        isProofValid,
        revision: this.#revision,
      },
    }
  }

  /** Calls `listener` after each change. Returns a function that unsubscribes it. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Records whether this node's ingress reaches the data path of `node`. */
  setDataPath(node: NodeId, isReachable: boolean): void {
    if (this.#dataPath.get(node) === isReachable) return
    this.#dataPath.set(node, isReachable)
    this.#notify([{ map: 'dataPath', node }])
  }

  /** Marks the task records of `node` from before `epoch` as unconfirmed, and only those. */
  confirmTasksFrom(node: NodeId, epoch: number): void {
    if (this.#confirmedEpochs.get(node) === epoch) return
    this.#confirmedEpochs.set(node, epoch)
    const records = this.#tasks.get(node) ?? new Map<string, TaskRecord>()
    for (const [id, record] of records) {
      records.set(id, this.#withEpoch(node, record, this.#epochs.get(record) ?? 0))
    }
    this.#notify(Array.from(records.keys(), (id) => ({ map: 'tasks', node, id })))
  }

  #withEpoch(node: NodeId, reported: TaskRecord, epoch: number): TaskRecord {
    const { isUnconfirmed: _former, ...fields } = reported
    const isConfirmed = epoch >= (this.#confirmedEpochs.get(node) ?? 0)
    const record: TaskRecord = isConfirmed ? fields : { ...fields, isUnconfirmed: true }
    this.#epochs.set(record, epoch)
    return record
  }

  /** Records the results of this node's probes of other nodes. */
  setContacts(changed: readonly (NodeContact & { readonly node: NodeId })[]): void {
    for (const { node, ...contact } of changed) this.#contacts.set(node, contact)
    if (changed.length > 0) this.#notify(changed.map(({ node }) => ({ map: 'contacts', node })))
  }

  /** Records Raft's voters, or with null that this node does not know them. */
  setVoters(voters: readonly NodeId[] | null): void {
    const changed = [...new Set(voters).symmetricDifference(this.#voters ?? new Set<NodeId>())]
    if (changed.length === 0) return
    this.#voters = voters === null ? undefined : new Set(voters)
    this.#notify(changed.map((node) => ({ map: 'contacts', node })))
  }

  [Symbol.dispose](): void {
    for (const unsubscribe of this.#unsubscribes) unsubscribe()
    this.#listeners.clear()
  }

  #applyRecord(record: DiscoveryRecord): ObservedKey | null {
    const { node, key } = record
    if (key === 'node/status') return this.#applyNodeRecord(record)
    if (key === restoringKey) {
      if (record.value === null) this.#restoring.delete(node)
      else this.#restoring.add(node)
      return { map: 'restoring', node }
    }

    if (key.startsWith(taskPrefix)) {
      const decode = (json: Json): TaskRecord | null => {
        const decoded = decodeTaskRecord(json)
        return decoded && this.#withEpoch(node, decoded, record.epoch)
      }
      return { map: 'tasks', node, id: applyKeyed(this.#tasks, record, taskPrefix, decode) }
    }
    if (key.startsWith(transferPrefix)) {
      // Every pass of the leader reads these, so no revision lists them.
      applyKeyed(this.#transfers, record, transferPrefix, decodeTransferRecord)
      return null
    }
    if (key.startsWith(restorePointPrefix)) {
      applyKeyed(this.#restorePoints, record, restorePointPrefix, decodeRestorePointRecord)
      return null
    }
    if (key.startsWith(addressPrefix)) {
      // There are few, and each election reads them all.
      applyKeyed(this.#addresses, record, addressPrefix, decodeAddressRecord)
      return null
    }
    if (key.startsWith(volumePrefix)) {
      const id = applyKeyed(this.#volumes, record, volumePrefix, decodeVolumeRecord)
      return { map: 'volumes', node, id }
    }

    if (key === listedRecordKey || edgeContainerKey.test(key)) this.#applyListing(record)
    if (!containerKey.test(key)) return null
    const id = applyKeyed(this.#containers, record, containerPrefix, decodeContainerRecord)
    return { map: 'containers', node, id }
  }

  #applyListing(record: DiscoveryRecord): void {
    const { node, key, value } = record
    const isCount = key === listedRecordKey
    if (!isCount) {
      applyKeyed(this.#edgeContainers, record, edgeContainerPrefix, decodeEdgeContainerRecord)
    }
    const omitted = isCount ? value : this.#listings.get(node)?.omitted
    const records = this.#edgeContainers.get(node) ?? new Map()
    if (typeof omitted === 'number') this.#listings.set(node, { records, omitted })
    else if (records.size > 0) this.#listings.set(node, { records })
    else this.#listings.delete(node)
  }

  #applyNodeRecord(record: DiscoveryRecord): ObservedKey {
    const decoded = record.value === null ? null : decodeNodeRecord(record.value)
    if (decoded === null) this.#nodes.delete(record.node)
    else this.#nodes.set(record.node, decoded)
    return { map: 'nodes', node: record.node }
  }

  #notify(changed: readonly ObservedKey[] = []): void {
    this.#revision = this.#revision.after(changed, () => this.#countRecords())
    for (const listener of this.#listeners) listener()
  }

  #countRecords(): number {
    const ofNodes = [this.#tasks, this.#containers, this.#volumes].flatMap((all) => [
      ...all.values(),
    ])
    return ofNodes.reduce((sum, { size }) => sum + size, this.#members.size + this.#nodes.size)
  }
}

/** Stores a record under its node and the id after `prefix`, or deletes it if it has no valid value. Returns that id. */
function applyKeyed<Value>(
  byNode: Map<NodeId, Map<string, Value>>,
  { node, key, value }: DiscoveryRecord,
  prefix: string,
  decode: (json: Json) => Value | null,
): string {
  const id = key.slice(prefix.length)
  const decoded = value === null ? null : decode(value)
  const ofNode = byNode.getOrInsertComputed(node, () => new Map())
  if (decoded === null) ofNode.delete(id)
  else ofNode.set(id, decoded)
  if (ofNode.size === 0) byNode.delete(node)
  return id
}

/**
 * Returns a function that schedules `action` and merges calls. The action runs on a timer, never
 * synchronously. A pause of `minIntervalMs` follows each run, so a slow action leaves time for others.
 */
export function coalesce(clock: Clock, minIntervalMs: number, action: () => void): () => void {
  let lastRunMs = -minIntervalMs
  let isWaiting = false
  return () => {
    if (isWaiting) return
    isWaiting = true
    const waitMs = Math.max(0, lastRunMs + minIntervalMs - clock.monotonicMs())
    clock.after(waitMs, () => {
      isWaiting = false
      lastRunMs = clock.monotonicMs()
      action()
      lastRunMs = clock.monotonicMs()
    })
  }
}
