import type { Change, StoredObject } from '#mesh/catalog/types.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import type { NetworkAttachmentConfig, Node, ServiceSpec } from '#model/docker.ts'
import { createNetwork, type HandlerState } from '#test/support/api-writes.ts'

const second = 1e9

const networkId = 'network'.padEnd(25, '0')
/** Attaches a service to the network of `createSmallNetwork`. */
export const Networks: readonly NetworkAttachmentConfig[] = [{ Target: networkId }]

/** Creates a network that is small enough for the allocation to wrap around in one run. */
export const createSmallNetwork = ({ view }: HandlerState): Change =>
  createNetwork(view, networkId, { Name: 'back', IPAM: { Config: [{ Subnet: '10.9.0.0/26' }] } })

/** Most faults are shorter than the default wait. */
const rescheduleSoon = { 'mesh.reschedule': '2s' }

const stopFirst = { Order: 'stop-first', Parallelism: 1 } as const

function withVolume(Name: string, Source: string, Replicas: number): ServiceSpec {
  const Mounts = [{ Type: 'volume', Source, Target: '/data' } as const]
  return {
    Name,
    Labels: rescheduleSoon,
    TaskTemplate: { ContainerSpec: { Image: 'good-1', Mounts }, RestartPolicy: { Delay: second } },
    Mode: { Replicated: { Replicas } },
    UpdateConfig: { ...stopFirst, FailureAction: 'rollback' },
    RollbackConfig: stopFirst,
  }
}

/** One service of each kind that the orchestrator treats differently. */
export const specs: readonly ServiceSpec[] = [
  {
    Name: 'web',
    Labels: rescheduleSoon,
    TaskTemplate: {
      ContainerSpec: { Image: 'good-1' },
      RestartPolicy: { Delay: second },
      Placement: { Constraints: ['node.labels.zone!=c'] },
      Networks,
    },
    Mode: { Replicated: { Replicas: 5 } },
    UpdateConfig: { Order: 'start-first', Parallelism: 2, FailureAction: 'rollback' },
    RollbackConfig: { Order: 'start-first', Parallelism: 2 },
    EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080 }] },
  },
  {
    Name: 'db',
    Labels: rescheduleSoon,
    TaskTemplate: {
      ContainerSpec: { Image: 'good-1', StopGracePeriod: 3 * second },
      Resources: { Reservations: { MemoryBytes: 1e9 } },
      RestartPolicy: { Delay: second },
    },
    Mode: { Replicated: { Replicas: 3 } },
    UpdateConfig: { ...stopFirst, Delay: 2 * second, MaxFailureRatio: 0.4 },
    RollbackConfig: stopFirst,
  },
  {
    Name: 'agent',
    Labels: rescheduleSoon,
    TaskTemplate: {
      ContainerSpec: { Image: 'good-1' },
      RestartPolicy: { Delay: second },
      Networks,
    },
    Mode: { Global: {} },
    UpdateConfig: { ...stopFirst, Parallelism: 2, FailureAction: 'continue' },
    RollbackConfig: stopFirst,
  },
  {
    Name: 'edge',
    Labels: rescheduleSoon,
    TaskTemplate: {
      ContainerSpec: { Image: 'good-1' },
      Placement: { MaxReplicas: 1 },
      RestartPolicy: { Delay: second, Condition: 'on-failure' },
    },
    Mode: { Replicated: { Replicas: 3 } },
    UpdateConfig: stopFirst,
    RollbackConfig: stopFirst,
    EndpointSpec: {
      Ports: [{ Protocol: 'tcp', TargetPort: 53, PublishedPort: 53, PublishMode: 'host' }],
    },
  },
  {
    Name: 'batch',
    TaskTemplate: {
      ContainerSpec: { Image: 'once-1' },
      Resources: { Reservations: { NanoCPUs: 1e9 } },
      RestartPolicy: { Delay: second, Condition: 'on-failure', MaxAttempts: 2 },
    },
    Mode: { Replicated: { Replicas: 2 } },
    // As in Swarm, an update counts a task that completes early as a failure.
    UpdateConfig: { ...stopFirst, FailureAction: 'continue' },
    RollbackConfig: stopFirst,
  },
  withVolume('store', 'store', 1),
  withVolume('shards', 'shard-{{.Task.Slot}}', 2),
]

/** One service under its former and its new name. Only one of them may write at a time. */
export const renamedSpecs: readonly ServiceSpec[] = ['ledger', 'journal'].map((name) =>
  withVolume(name, 'ledger', 1),
)

/** The change that patches the spec of a node. */
export function updateNode(object: StoredObject, spec: Partial<Node['Spec']>): Change {
  const { kind, id, claims, version } = object
  const node = typedBody('node', object)
  const body = toJson({ ...node, Spec: { ...node.Spec, ...spec } })
  return { kind: 'update', object: { kind, id, claims, body }, ifVersion: version }
}
