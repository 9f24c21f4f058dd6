import type { Disk } from '../base/disk.ts'
import type { JsonObject } from '../base/json.ts'
import type { DriverDeps } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import type { InitialRoot, MeshPolicy } from '../catalog/policy.ts'
import type { MemberMeta } from '../membership/types.ts'
import type { Detours } from '../transport/detours.ts'

export interface MeshNodeOptions {
  readonly registration: NodeRegistration
  /** The version of this software. Peers that are more than one minor release away are refused. */
  readonly version?: string
  /** The address that all mesh sockets bind to. */
  readonly listenHost: string
  readonly gossipPort: number
  /** The port that the control listener binds to, if NAT makes it differ from the registered one. */
  readonly controlPort?: number
  /** The address that the data path binds to, if it is not `listenHost`. */
  readonly dataPathHost?: string
  /** The CA of a new cluster. The default is a generated one. */
  readonly root?: InitialRoot | undefined
  /**
   * The cluster to join, or null to bootstrap a new cluster. If the node has saved state, the token
   * must only name the same cluster.
   */
  readonly join: JoinParams | null
  /** Enables autolock from the start. It applies only when bootstrapping. */
  readonly autolock?: boolean
  /**
   * Publishes `restoringKey` from the start, so that peers keep the records of the previous run. The
   * caller deletes it when it has published again what still holds.
   */
  readonly isRestoring?: boolean
  /**
   * The disk limit for a manager's Raft log, not counting its two snapshots. The default is 64 MiB.
   */
  readonly maxLogBytes?: number
  /**
   * Makes this manager the only voter, after the others are permanently lost. Use it for one start
   * only.
   */
  readonly forceNewCluster?: boolean
}

/** The manager to join through, and the token to present. */
export interface JoinParams {
  readonly token: string
  readonly host: string
  readonly port: number
  readonly timeoutMs: number
  /** The node has no data path port of its own choice, and takes that of the cluster. */
  readonly adoptsDataPathPort?: boolean
}

export interface MeshNodeDeps extends DriverDeps {
  /** This node's data directory. */
  readonly disk: Disk
  readonly policy: MeshPolicy
  readonly random: Random
  /**
   * Provides other paths to nodes that cannot be dialled directly. Without it, every node is
   * dialled directly.
   */
  readonly detours?: Detours
  /** Returns the maximum event loop delay since the last call. */
  readonly eventLoopDelayMs: () => number
  /** Called when the disk or the state is no longer reliable. It must end the process. */
  readonly fatal: (error: Error) => void
}

/** What a node registers about itself when it bootstraps or joins. These are wire names. */
export interface NodeRegistration extends MemberMeta {
  readonly availability: 'active' | 'pause' | 'drain'
  /** The machine's platform and resources. The mesh does not interpret it. */
  readonly description: JsonObject
}
