// What the events of `GET /events` say about an object. `kinds.ts` assigns the functions.
import type { StoredObject } from '#mesh/catalog/types.ts'
import { typedBody } from '../catalog-object.ts'
import { visibleDesiredState, visibleSlot } from '../jobs/job.ts'
import { dataView } from '../secrets/data-object.ts'
import { modeView } from '../service-mode.ts'
import { addressKind } from './floating-address.ts'

/** The attributes of an event's actor, by name. */
export type Attributes = Readonly<Record<string, string>>

/** The parts of an object that appear in an event's `Actor.Attributes`. */
export interface EventAttributes {
  /** The attributes that name the object. They are included in every event. */
  readonly identity: Attributes
  /** The attributes that are included as `<name>.old` and `<name>.new` when they change. */
  readonly tracked: Attributes
  /**
   * The attributes that explain the object's state. They are included in every event except a
   * removal.
   */
  readonly reason: Attributes
}

/**
 * Returns the event attributes of a service. They track the image, the replicas, and the state of
 * an update or a job.
 */
export function serviceEvent(object: StoredObject): EventAttributes {
  const { Spec, UpdateStatus, JobStatus: job } = typedBody('service', object)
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

/**
 * Returns the event attributes of a node. Leadership and reachability are not in the catalog; the
 * API adds events for them.
 */
export function nodeEvent(object: StoredObject): EventAttributes {
  const { Spec, Description, Status } = typedBody('node', object)
  const { Availability: availability, Role: role } = Spec
  return {
    identity: { name: Spec.Name || Description.Hostname },
    tracked: { availability, role, state: Status.State },
    reason: {},
  }
}

/** Returns the event attributes of a task. Task events are an extension. Swarm has none. */
export function taskEvent(object: StoredObject): EventAttributes {
  const task = typedBody('task', object)
  const { Status, ServiceName, NodeID = '' } = task
  const { Err = '', Message = '', ContainerStatus } = Status
  const reason = Err === '' ? Message : Err
  const exitCode = ContainerStatus?.ExitCode
  const hasExit = exitCode !== undefined && ['complete', 'failed'].includes(Status.State)
  return {
    identity: {
      name: `${ServiceName}.${visibleSlot(task) ?? NodeID}.${object.id}`,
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

/**
 * Returns the event attributes of a secret or config: its name and version. A rotation creates an
 * object with the same name, and the leader later removes the earlier object.
 */
export function dataEvent(object: StoredObject): EventAttributes {
  const { Spec, Revision } = dataView(object).body
  return { identity: { name: Spec.Name, version: String(Revision) }, tracked: {}, reason: {} }
}

/**
 * Returns the event attributes of a network: only the name, because a network's spec never changes.
 */
export function networkEvent(object: StoredObject): EventAttributes {
  return { identity: { name: typedBody('network', object).Spec.Name }, tracked: {}, reason: {} }
}

/**
 * Returns the event attributes of a floating address. They track the holder that the leader has
 * last recorded.
 */
export function addressEvent(object: StoredObject): EventAttributes {
  const { Address, History = [] } = typedBody(addressKind, object)
  const { NodeName = '', Reason = '' } = History.at(-1) ?? {}
  return {
    identity: { name: Address },
    tracked: { holder: NodeName },
    reason: Reason === '' ? {} : { reason: Reason },
  }
}
