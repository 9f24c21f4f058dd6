// What a node reports about its stand-alone containers, so that the edge can route to them.
import type { RecordKey } from '#mesh/discovery/types.ts'

/** A node whose containers get routes, with the options of Traefik's `providers.docker`. */
export interface ContainerProvider {
  /** The id of the node. */
  readonly Node: string
  /** Containers on `Network` without `traefik.enable` are exposed. */
  readonly ExposedByDefault?: boolean
  /**
   * The preferred networks, separated by commas. Without `traefik.docker.network`, a container is
   * dialled on the first of them that it is on.
   */
  readonly Network?: string
  /** An expression of `Label` and `LabelRegex`. A container that fails it is not exposed. */
  readonly Constraints?: string
}

/** Whether a target is within the edge's reach. */
export type ReachVerdict = 'inside' | 'outside'

/** Why a container cannot be dialled, or has no routes. `container-services.ts` words each. */
export const containerObstacles = ['no-network', 'several-networks', 'too-large'] as const
export type ContainerObstacle = (typeof containerObstacles)[number]

/**
 * What identifies the container behind an address to its node's kernel. The engine gives a free
 * address to the next container, so the address is dialled only while all of this exists.
 */
export interface AddressHolder {
  /** The start of the kernel's boot id, because pids repeat after a reboot. */
  readonly bootId: string
  /** The container's main process. A link alone can outlive its container after a crash of the engine. */
  readonly pid: number
  /**
   * The host's ends of its veth pairs, usually only the pair with the address. The engine names each
   * pair at random, and deletes it before it frees the address. Empty on the host's network.
   */
  readonly links: readonly string[]
}

/** The most aliases of an `EdgeContainerRecord`. */
export const maxContainerAliases = 16

/** The most links of an `AddressHolder`. */
export const maxHolderLinks = 8

/** The value of the gossiped record `edge/container/<short container id>`. Field names are wire names. */
export interface EdgeContainerRecord {
  readonly name: string
  /** Its Compose project and service. */
  readonly compose?: { readonly project: string; readonly service: string }
  /**
   * When the container was created, in seconds since 1970. Routes do not depend on it, but a node
   * with too many containers reports the oldest.
   */
  readonly createdAt: number
  /** It runs, and is neither paused nor waiting for a good health check. */
  readonly isReady: boolean
  /** It runs, and only its health check keeps it from being ready. */
  readonly isUnhealthy?: boolean
  /** It comes from `compose run`, so it is no replica of its service. */
  readonly isOneOff?: boolean
  /** Its aliases and its `hostname` in Docker's DNS, on the networks that the edge uses. */
  readonly aliases?: readonly string[]
  /** The IPv4 address that its own node dials. No other node uses it. */
  readonly address?: string
  /** Absent if its node cannot see the engine's processes. The address is then not checked. */
  readonly holder?: AddressHolder
  /** Its lowest exposed or published port of each protocol. */
  readonly ports: readonly { readonly protocol: 'tcp' | 'udp'; readonly targetPort: number }[]
  /** The labels that the edge reads. Without them it is not exposed, but a URL may name it. */
  readonly labels?: Readonly<Record<string, string>>
  readonly access: ContainerAccess
  readonly obstacle?: ContainerObstacle
  /** Absent if it is within the edge's reach. */
  readonly reach?: 'outside'
  readonly isOnHostNetwork?: boolean
}

/** The ways to a container that bypass the edge. Of these, routes read only `networks`, for `NAME.NETWORK`. */
export interface ContainerAccess {
  readonly published: readonly {
    readonly protocol: 'tcp' | 'udp'
    readonly targetPort: number
    readonly publishedPort: number
    /** The host's address on which the port listens. Empty: all addresses. */
    readonly address: string
  }[]
  /** The names of its networks on its engine. */
  readonly networks: readonly string[]
  /** The value of its label `mesh.ignore-bypass`. */
  readonly openWays: readonly string[]
}

/** The most items in each list of a `ContainerAccess`. */
export const maxAccessItems = 32

/**
 * The stand-alone containers that one node reports. The object is replaced at each change, but its
 * map stays the same.
 */
export interface ContainerListing {
  /** The containers' records, by short container id. */
  readonly records: ReadonlyMap<string, EdgeContainerRecord>
  /**
   * The number of containers that did not fit into the node's records. Absent until the node has
   * listed its engine's containers.
   */
  readonly omitted?: number
}

/** The start of the key of an `EdgeContainerRecord`. */
export const edgeContainerPrefix = 'edge/container/'
/** The key of the record whose value is `ContainerListing.omitted`. */
export const listedRecordKey: RecordKey = 'edge/listed'
/**
 * The most stand-alone containers of one node that the edge serves. A node has 2,048 records, and
 * its tasks need the rest.
 */
export const maxEdgeContainers = 512
