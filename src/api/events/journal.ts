import type {
  CatalogDelta,
  ObjectKind,
  ObjectRef,
  StoredObject,
} from '../../../mesh/catalog/types.ts'
import { typedBody } from '../../model/catalog-object.ts'
import type { Node, Service, Task } from '../../model/docker.ts'
import type { DataObject } from '../../model/secrets/data-object.ts'
import { visibleDesiredState, visibleSlot } from '../../model/jobs/job.ts'
import { modeView } from '../../model/service.ts'

/** The attributes of an event's actor, by name. */
export type Attributes = Readonly<Record<string, string>>
/** A cluster event in the JSON format of Docker's `/events`. */
export interface ClusterEvent {
  readonly Type: string
  readonly Action: 'create' | 'update' | 'remove'
  readonly Actor: { readonly ID: string; readonly Attributes: Attributes }
  readonly scope: 'swarm'
  readonly time: number
  readonly timeNano: number
}

interface TrackedObject {
  readonly version: number
  readonly attributes: EventAttributes
}

/** The observed state of a manager, which is not in the catalog. */
export interface ManagerState {
  readonly name: string
  readonly isLeader: boolean
  readonly isReachable: boolean
}

/** Turns catalog deltas into events, by comparing each object with its previous attributes. */
export class EventJournal {
  readonly #objects = new Map<string, TrackedObject>()
  #managers: ReadonlyMap<string, ManagerState> | null = null
  #isPrimed = false

  /** Returns the events for a delta. The initial load of the catalog produces none. */
  read(delta: CatalogDelta, nowMs: number): ClusterEvent[] {
    const shouldEmit = this.#isPrimed && !(delta.reset && this.#objects.size === 0)
    const upserts = delta.upserts.filter(({ kind }) => hasEvents(kind))
    const removals = [...delta.removals, ...(delta.reset ? this.#missingFrom(upserts) : [])]
    const events = [
      ...removals.flatMap((ref) => this.#onRemoved(ref, nowMs)),
      ...upserts.flatMap((object) => this.#onUpserted(object)),
    ]
    this.#isPrimed = true
    return shouldEmit ? events : []
  }

  /**
   * Returns events for changes of leadership and reachability. The first call produces none, and
   * neither does an added or removed manager, since the catalog already reports that.
   */
  readManagers(managers: ReadonlyMap<string, ManagerState>, nowMs: number): ClusterEvent[] {
    const before = this.#managers ?? managers
    this.#managers = managers
    return [...managers].flatMap(([id, current]) => {
      const previous = before.get(id)
      if (previous === undefined) return []
      const attributes = diffAttributes(managerAttributes(previous), managerAttributes(current))
      if (Object.keys(attributes).length === 0) return []
      const ref = { kind: 'node', id }
      return [createEvent(ref, 'update', { name: current.name, ...attributes }, nowMs)]
    })
  }

  #missingFrom(upserts: readonly StoredObject[]): ObjectRef[] {
    const present = new Set(upserts.map(keyOf))
    return [...this.#objects.keys()]
      .filter((key) => !present.has(key))
      .map((key) => ({ kind: key.split('/')[0] ?? '', id: key.split('/')[1] ?? '' }))
  }

  #onRemoved(ref: ObjectRef, nowMs: number): ClusterEvent[] {
    const before = this.#objects.get(keyOf(ref))
    if (before === undefined) return []
    this.#objects.delete(keyOf(ref))
    return [createEvent(ref, 'remove', before.attributes.identity, nowMs)]
  }

  #onUpserted(object: StoredObject): ClusterEvent[] {
    const attributes = attributeReaders[object.kind]?.(object)
    if (attributes === undefined) return []
    const before = this.#objects.get(keyOf(object))
    this.#objects.set(keyOf(object), { version: object.version, attributes })
    if (before?.version === object.version) return []
    // A network's spec never changes. Its updates are the allocator's bookkeeping.
    if (before !== undefined && object.kind === 'network') return []
    const { identity, tracked, reason } = attributes
    if (before === undefined) {
      const initial = object.kind === 'task' ? { ...identity, ...tracked, ...reason } : identity
      return [createEvent(object, 'create', initial, object.updatedAtMs)]
    }
    const differences = diffAttributes(before.attributes.tracked, tracked)
    // Most task updates are the leader's bookkeeping and of no interest to clients.
    if (object.kind === 'task' && Object.keys(differences).length === 0) return []
    const changed = { ...identity, ...differences, ...reason }
    return [createEvent(object, 'update', changed, object.updatedAtMs)]
  }
}

const managerAttributes = ({ isLeader, isReachable }: ManagerState): Attributes => ({
  leader: String(isLeader),
  reachability: isReachable ? 'reachable' : 'unreachable',
})

const keyOf = ({ kind, id }: ObjectRef): string => `${kind}/${id}`

/** Returns `<name>.old` and `<name>.new` for each attribute that changed. */
function diffAttributes(before: Attributes, current: Attributes): Attributes {
  const differing = Object.keys(current).filter((name) => (before[name] ?? '') !== current[name])
  return Object.fromEntries(
    differing.flatMap((name) => [
      [`${name}.old`, before[name] ?? ''],
      [`${name}.new`, current[name] ?? ''],
    ]),
  )
}

function createEvent(
  { kind, id }: ObjectRef,
  Action: ClusterEvent['Action'],
  Attributes: Attributes,
  atMs: number,
): ClusterEvent {
  const time = Math.floor(atMs / 1000)
  const Actor = { ID: id, Attributes }
  return { Type: kind, Action, Actor, scope: 'swarm', time, timeNano: Math.floor(atMs) * 1e6 }
}

/** The parts of an object that appear in an event's `Actor.Attributes`. */
interface EventAttributes {
  /** Included in every event. */
  readonly identity: Attributes
  /** Included as `<name>.old` and `<name>.new` when they change. */
  readonly tracked: Attributes
  /** Included in every event except a removal. */
  readonly reason: Attributes
}

const hasEvents = (kind: ObjectKind): boolean => Object.hasOwn(attributeReaders, kind)

const attributeReaders: Readonly<Record<ObjectKind, (object: StoredObject) => EventAttributes>> = {
  service: (object) => serviceAttributes(typedBody('service', object)),
  node: (object) => nodeAttributes(typedBody('node', object)),
  task: (object) => taskAttributes(object.id, typedBody('task', object)),
  network: nameAttribute,
  secret: dataAttributes,
  config: dataAttributes,
}

function serviceAttributes(service: Service): EventAttributes {
  const { Spec, UpdateStatus, JobStatus: job } = service
  const mode = modeView(Spec.Mode)
  const replicas = mode.kind === 'replicated' ? { replicas: String(mode.replicas) } : {}
  return {
    identity: { name: Spec.Name },
    tracked: {
      image: Spec.TaskTemplate?.ContainerSpec.Image ?? '',
      ...replicas,
      ...(job !== undefined && {
        jobiteration: String(job.JobIteration.Index),
        jobstate: job.State,
      }),
      updatestate: UpdateStatus?.State ?? '',
    },
    reason: {},
  }
}

function nodeAttributes({ Spec, Description, Status }: Node): EventAttributes {
  const { Availability: availability, Role: role } = Spec
  return {
    identity: { name: Spec.Name || Description.Hostname },
    tracked: { availability, role, state: Status.State },
    reason: {},
  }
}

/** Task events are an extension. Swarm has none. */
function taskAttributes(id: string, task: Task): EventAttributes {
  const { Status, ServiceName, NodeID = '' } = task
  const { Err = '', Message = '', ContainerStatus } = Status
  const reason = Err === '' ? Message : Err
  const exitCode = ContainerStatus?.ExitCode
  const hasExit = exitCode !== undefined && ['complete', 'failed'].includes(Status.State)
  return {
    identity: {
      name: `${ServiceName}.${visibleSlot(task) ?? NodeID}.${id}`,
      'service.id': task.ServiceID,
      'service.name': ServiceName,
    },
    tracked: { state: Status.State, desiredstate: visibleDesiredState(task), node: NodeID },
    reason: {
      ...(reason === '' ? {} : { reason }),
      ...(hasExit ? { exitCode: String(exitCode) } : {}),
    },
  }
}

/** A rotation creates an object with the same name, and the leader later removes the earlier one. */
function dataAttributes({ body }: StoredObject): EventAttributes {
  const { Spec, Revision } = body as unknown as DataObject
  return { identity: { name: Spec.Name, version: String(Revision) }, tracked: {}, reason: {} }
}

function nameAttribute({ body }: StoredObject): EventAttributes {
  const { Spec } = body as { readonly Spec?: { readonly Name?: string } }
  return { identity: { name: Spec?.Name ?? '' }, tracked: {}, reason: {} }
}
