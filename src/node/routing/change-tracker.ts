import type { NodeId } from '#mesh/base/ids.ts'
import type { Revision } from '#mesh/base/revision.ts'
import type { ObjectRef } from '#mesh/catalog/types.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ClusterView, ObservedKey } from '#model/observed.ts'
import { trafficKind } from '#model/traffic/state.ts'
import { observedHealth, type NodeHealth } from './node-health.ts'
import { restorePointKind, restorePointOf, servicesOfOwner } from '#model/volumes/restore-point.ts'

/** The input from which the route table and the network table are derived. */
export interface RouteInput {
  readonly view: ClusterView
  readonly self: NodeId
  /** The version that the derived table gets. It must increase with every table. */
  readonly version: number
  /** The damped health of other nodes. The default is their currently observed health. */
  readonly health?: {
    readonly revision: Revision<NodeId>
    healthOf(node: NodeId): NodeHealth
  }
}

/** Returns the health of a node as a deriver sees it. */
export const healthIn = ({ view, self, health }: RouteInput, node: NodeId): NodeHealth =>
  node === self ? 'healthy' : (health?.healthOf(node) ?? observedHealth(view.observed, node))

/**
 * Whether this node's ingress has no tunnel to a peer that answers its PINGs. The ingress skips such a
 * peer by itself. Health does not show it, because membership also counts what third nodes reach.
 */
export const isUnreachable = ({ view, self }: RouteInput, node: NodeId): boolean =>
  node !== self && view.observed.dataPath.get(node) === false

/** The ids of everything in a `RouteInput` that may have changed. */
export interface InputChanges {
  /** The tasks whose catalog object or one of whose records has changed. */
  readonly tasks: Set<string>
  readonly services: Set<string>
  readonly networks: Set<string>
  /** The nodes whose catalog object, record, membership, data path or health has changed. */
  readonly nodes: Set<string>
  hasContainers: boolean
  hasEdge: boolean
}

/** Tells a deriver what changed between its inputs. */
export class ChangeTracker {
  #catalog: Revision<ObjectRef> | undefined
  #observed: Revision<ObservedKey> | undefined
  #health: Revision<NodeId> | undefined

  /** Returns the changes since the last call, or null if anything may have changed. */
  read({ view: { catalog, observed }, health }: RouteInput): InputChanges | null {
    const refs = catalog.revision.since(this.#catalog)
    const keys = observed.revision?.since(this.#observed) ?? null
    const damped = health === undefined ? [] : health.revision.since(this.#health)
    this.#catalog = catalog.revision
    this.#observed = observed.revision
    this.#health = health?.revision
    if (refs === null || keys === null || damped === null) return null

    const changes: InputChanges = {
      tasks: new Set(),
      services: new Set(),
      networks: new Set(),
      nodes: new Set(damped),
      hasContainers: false,
      hasEdge: false,
    }
    for (const { kind, id } of refs) {
      if (kind === 'task') changes.tasks.add(id)
      else if (kind === 'service' || kind === trafficKind) changes.services.add(id)
      else if (kind === 'network') changes.networks.add(id)
      else if (kind === 'node') changes.nodes.add(id)
      else if (kind === 'edge') changes.hasEdge = true
      else if (kind === restorePointKind) {
        const point = restorePointOf(catalog, id)
        for (const it of point?.Rollback ? servicesOfOwner(catalog, id, point) : []) {
          changes.services.add(it.id)
        }
      }
    }

    for (const key of keys) {
      if (key.map === 'tasks') changes.tasks.add(key.id)
      else if (key.map === 'volumes') continue
      else if (key.map === 'containers' || key.map === 'restoring') changes.hasContainers = true
      else if (key.map !== 'contacts') changes.nodes.add(key.node)
    }
    return changes
  }
}

/**
 * Returns `previous` if it equals `next`, or else `next`, so that later comparisons can end at the
 * identity.
 */
export const reuse = <Value>(previous: Value | undefined, next: Value): Value =>
  previous !== undefined && jsonEqual(previous, next) ? previous : next
