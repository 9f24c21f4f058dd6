// What `meshctl swarm import` and the daemon both know about a move from a Swarm on the same machines.
import type { ServiceSpec } from '../docker.ts'

/** The label with which the import marks a service of the Swarm. */
export const markLabel = 'meshd.import'

/**
 * The suffix that the import adds to the stack label of a service that it stops.
 * `docker stack deploy` then fails on the service's name, and does not start a second writer.
 */
export const movedStackSuffix = '.moved-to-meshd'

/**
 * The label of the cluster with the id that Docker's API reports in place of the cluster's own.
 * Portainer finds its stacks by that id.
 */
export const swarmIdLabel = 'mesh.swarm-id'

/**
 * The label of an imported service with the host names on which the Swarm ran its tasks, in the
 * order of their slots. Only those machines are known to have its image.
 */
export const formerHostsLabel = 'meshd.import.hosts'

/** Returns the lower-case host name on which the Swarm ran a slot of an imported service. */
export const formerHostOf = ({ Labels }: ServiceSpec, slot: number): string | undefined =>
  Labels?.[formerHostsLabel]?.split(',')[slot - 1]

/** An HTTP router of a stand-alone container that may restrict access. */
export interface ContainerGuard {
  readonly Rule: string
  readonly Priority: number
  /** Empty for all. */
  readonly EntryPoints: readonly string[]
}

/** What only a machine itself knows about the Swarm's tasks on it. */
export interface SwarmHostFacts {
  /** The running containers of tasks, with the paths at which they have a volume. */
  readonly Containers: readonly {
    readonly ID: string
    readonly VolumeTargets: readonly string[]
  }[]
  /** The running containers that are no tasks. */
  readonly StandAlone?:
    | readonly {
        readonly Name: string
        readonly NetworkIDs: readonly string[]
        readonly Guards?: readonly ContainerGuard[] | undefined
      }[]
    | undefined
  /** The mount points of network file systems, and of the local file systems below them. */
  readonly MountPoints: readonly { readonly Path: string; readonly IsShared: boolean }[]
  /** The machine's address on `docker_gwbridge`, through which it reaches the Swarm's tasks. */
  readonly GatewayBridge?: string | undefined
}

/** The response of `GET /mesh/import/self`. */
export interface OwnImportFacts extends SwarmHostFacts {
  /** The daemon's network namespace, by which meshctl knows whether it runs on the node. */
  readonly Network?: { readonly ID: string | null; readonly Addresses: readonly string[] }
}

/** The response of `GET /mesh/import`. A node that did not respond is left out. */
export type ApiSwarmHostFacts = readonly (SwarmHostFacts & { readonly NodeID: string })[]

/** A service of the Swarm that has running tasks, or that an import has stopped and not finished. */
export interface SwarmServiceObservation {
  readonly name: string
  /** The name by which `meshctl swarm import` selects it. */
  readonly stack: string
  readonly state: 'running' | 'moving' | 'returning'
}

/** The most services of the Swarm that a node reports to the doctor. */
export const maxObservedSwarmServices = 4096
