// The kinds of the catalog, and what each part of meshd does with them. `BodyByKind` has the types of
// their bodies. An object of a kind without a row never leaves the managers' catalog.
import type { NodeId } from '#mesh/base/ids.ts'
import type { Viewer } from '#mesh/catalog/policy.ts'
import type { CatalogReader, ObjectKind, StoredObject } from '#mesh/catalog/types.ts'
import type { CatalogKind } from './catalog-object.ts'
import { projectOrder } from './certificates/acme-order.ts'
import {
  addressEvent,
  dataEvent,
  networkEvent,
  nodeEvent,
  serviceEvent,
  taskEvent,
  type EventAttributes,
} from './cluster/event-attributes.ts'
import {
  grantsOf,
  reduceAccess,
  reduceCluster,
  reduceData,
  reduceEdge,
  reduceEdgeKey,
  reduceImage,
  reduceNode,
  reduceRepository,
  reduceService,
  reduceTask,
  reduceTraffic,
  reduceVolume,
} from './cluster/projection.ts'
import { reduceRestorePoint } from './volumes/restore-point.ts'

/** Returns what a worker may see of an object, or undefined for nothing. */
type Reducer = (object: StoredObject, viewer: Viewer) => StoredObject | undefined

/** How each part of meshd treats the objects of one catalog kind. No field has a default. */
export interface KindRow {
  /** What workers receive, and whether they write it to their disks. */
  readonly worker: 'hidden' | { readonly reduce: Reducer; readonly isSaved: boolean }
  /**
   * How snapshots treat these objects. `restored`: a restore creates, updates and deletes them.
   * `recorded`: they are in a snapshot, but a restore takes at most the settings that
   * `restoreSettings` names. `added`: a restore creates the missing objects, and changes no other.
   */
  readonly snapshot: 'omitted' | 'recorded' | 'added' | 'restored'
  /** What `GET /events` reports. */
  readonly events: 'no-events' | ((object: StoredObject) => EventAttributes)
  /** The list of `GET /mesh/watch` that shows these objects. */
  readonly watch: 'unwatched' | 'Nodes' | 'Services' | 'Networks' | 'Tasks'
  /** Whether a debug bundle has these objects. `redactObject` withholds unknown fields. */
  readonly debug: 'private' | 'bundled'
  /**
   * Whether changes to these objects are audited. `internal`: bookkeeping that the audit log and
   * the counts of a restore leave out.
   */
  readonly audit: 'internal' | 'audited'
}

type Columns = readonly [
  KindRow['worker'],
  KindRow['snapshot'],
  KindRow['events'],
  KindRow['watch'],
  KindRow['debug'],
  KindRow['audit'],
]

const inFull: Reducer = (object) => object
const saved = (reduce: Reducer): KindRow['worker'] => ({ reduce, isSaved: true })
/**
 * Marks a kind that workers receive, but keep only in memory. A worker's storage key is never
 * locked, so a copy of its disk would reveal a saved secret.
 */
const unsaved = (reduce: Reducer): KindRow['worker'] => ({ reduce, isSaved: false })

/**
 * The treatment of every catalog kind, in the order in which a snapshot is restored. Services
 * precede secrets, whose earlier versions would otherwise be collected as unused. The orchestrator
 * recreates the tasks.
 */
const table: Readonly<Record<CatalogKind, Columns>> = {
  cluster: [saved(reduceCluster), 'recorded', 'no-events', 'unwatched', 'bundled', 'audited'],
  node: [saved(reduceNode), 'recorded', nodeEvent, 'Nodes', 'bundled', 'audited'],
  certificate: [saved(reduceEdgeKey), 'restored', 'no-events', 'unwatched', 'bundled', 'audited'],
  edge: [saved(reduceEdge), 'restored', 'no-events', 'unwatched', 'bundled', 'audited'],
  address: [saved(inFull), 'added', addressEvent, 'unwatched', 'private', 'audited'],
  volume: [saved(reduceVolume), 'added', 'no-events', 'unwatched', 'bundled', 'audited'],
  service: [saved(reduceService), 'restored', serviceEvent, 'Services', 'bundled', 'audited'],
  task: [saved(reduceTask), 'omitted', taskEvent, 'Tasks', 'bundled', 'audited'],
  traffic: [saved(reduceTraffic), 'omitted', 'no-events', 'unwatched', 'private', 'internal'],
  'release-spec': ['hidden', 'restored', 'no-events', 'unwatched', 'private', 'internal'],
  release: ['hidden', 'restored', 'no-events', 'unwatched', 'private', 'internal'],
  'restore-point': [
    saved(reduceRestorePoint),
    'omitted',
    'no-events',
    'unwatched',
    'private',
    'internal',
  ],
  network: [saved(inFull), 'restored', networkEvent, 'Networks', 'bundled', 'audited'],
  'data-name': ['hidden', 'restored', 'no-events', 'unwatched', 'private', 'internal'],
  secret: [unsaved(reduceData), 'restored', dataEvent, 'unwatched', 'bundled', 'audited'],
  config: [unsaved(reduceData), 'restored', dataEvent, 'unwatched', 'bundled', 'audited'],
  image: [saved(reduceImage), 'added', 'no-events', 'unwatched', 'private', 'audited'],
  'image-tag': [saved(reduceImage), 'added', 'no-events', 'unwatched', 'private', 'audited'],
  'backup-target': ['hidden', 'added', 'no-events', 'unwatched', 'private', 'audited'],
  'backup-repository': [
    unsaved(reduceRepository),
    'added',
    'no-events',
    'unwatched',
    'private',
    'internal',
  ],
  'backup-access': [
    unsaved(reduceAccess),
    'omitted',
    'no-events',
    'unwatched',
    'private',
    'internal',
  ],
  'image-set': ['hidden', 'added', 'no-events', 'unwatched', 'private', 'internal'],
  receiver: ['hidden', 'added', 'no-events', 'unwatched', 'private', 'audited'],
  alerts: ['hidden', 'omitted', 'no-events', 'unwatched', 'private', 'internal'],
  'edge-keys': [saved(reduceEdgeKey), 'omitted', 'no-events', 'unwatched', 'private', 'audited'],
  'acme-order': [saved(projectOrder), 'omitted', 'no-events', 'unwatched', 'private', 'audited'],
  'acme-account': ['hidden', 'omitted', 'no-events', 'unwatched', 'private', 'audited'],
  'renewal-info': ['hidden', 'omitted', 'no-events', 'unwatched', 'private', 'internal'],
  'node-preset': ['hidden', 'omitted', 'no-events', 'unwatched', 'private', 'audited'],
  'stack-deploy': ['hidden', 'omitted', 'no-events', 'unwatched', 'private', 'internal'],
  user: ['hidden', 'omitted', 'no-events', 'unwatched', 'private', 'audited'],
  'user-ca': ['hidden', 'omitted', 'no-events', 'unwatched', 'private', 'internal'],
  fence: ['hidden', 'omitted', 'no-events', 'unwatched', 'private', 'internal'],
}

const rows = new Map<ObjectKind, KindRow>()
for (const [kind, [worker, snapshot, events, watch, debug, audit]] of Object.entries(table)) {
  rows.set(kind, { worker, snapshot, events, watch, debug, audit })
}

/**
 * Returns how meshd treats a catalog kind, or undefined for a kind that this version does not know.
 */
export const rowOf = (kind: ObjectKind): KindRow | undefined => rows.get(kind)

/** Lists the kinds whose row matches, in the order of the table. */
export const kindsWhere = (matches: (row: KindRow) => boolean): readonly ObjectKind[] =>
  [...rows].filter(([, row]) => matches(row)).map(([kind]) => kind)

/** Whether no command shows the objects of this kind. */
export const isInternalKind = (kind: ObjectKind): boolean => rowOf(kind)?.audit === 'internal'

/** The kinds that `GET /events` reports. */
export const eventKinds: readonly ObjectKind[] = kindsWhere(({ events }) => events !== 'no-events')

/** Returns the attributes of an object's events, or undefined if its kind has no events. */
export function eventAttributesOf(object: StoredObject): EventAttributes | undefined {
  const events = rowOf(object.kind)?.events ?? 'no-events'
  return events === 'no-events' ? undefined : events(object)
}

/** Returns one object of a worker's projection, or undefined if the worker may not see it. */
export function projectObject(object: StoredObject, viewer: Viewer): StoredObject | undefined {
  const worker = rowOf(object.kind)?.worker ?? 'hidden'
  return worker === 'hidden' ? undefined : worker.reduce(object, viewer)
}

/**
 * Returns the part of the catalog that a worker may see: its own node and tasks in full, and of
 * other objects only what routing and display need.
 */
export function project(catalog: CatalogReader, worker: NodeId): StoredObject[] {
  const granting = [...catalog.list('task'), ...catalog.list('volume')]
  const grants = granting.flatMap((object) => grantsOf(object, worker))
  const granted = new Set(grants.map(({ kind, id }) => catalog.get(kind, id)))
  return [...rows.keys()]
    .flatMap((kind) => catalog.list(kind))
    .flatMap(
      (object) => projectObject(object, { catalog, worker, isGranted: granted.has(object) }) ?? [],
    )
}
