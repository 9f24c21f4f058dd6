// The responses that meshd and the node's engine produce together, and the body of an error.
import type { FaultCode, Problem } from '#mesh/base/mesh-error.ts'
import type { Remedy } from '../remedies.ts'
import type { ApiCluster } from './objects.ts'
import type { CodedWarning } from '../warnings.ts'

/** The response of `GET /version`. `Components` has `meshd`, and those of the engine. */
export interface ApiVersion {
  readonly Platform: { readonly Name: string }
  readonly Version: string
  readonly ApiVersion: string
  readonly MinAPIVersion: string
  readonly Os: string
  readonly Arch: string
  readonly Components: readonly { readonly Name: string; readonly Version: string }[]
}

/** The response of `GET /info`. */
export interface ApiInfo {
  readonly Name: string
  readonly ServerVersion: string
  readonly NCPU: number
  readonly MemTotal: number
  readonly OperatingSystem: string
  readonly Architecture: string
  readonly Warnings?: readonly string[] | null
  /** Extension: the warnings that have a code. */
  readonly WarningCodes?: readonly CodedWarning[]
  readonly Swarm: {
    readonly NodeID: string
    readonly NodeAddr: string
    readonly LocalNodeState: string
    readonly ControlAvailable: boolean
    readonly Error: string
    readonly Nodes: number
    readonly Managers: number
    readonly RemoteManagers: readonly { readonly NodeID: string; readonly Addr: string }[]
    /** The cluster's settings. Only on a manager. */
    readonly Cluster: ApiCluster | undefined
  }
  /** The fields that meshd adds. A node that is in no cluster has only `Version` and `Runtime`. */
  readonly Mesh: Pick<MeshInfo, 'Version' | 'Runtime'> & Partial<MeshInfo>
}

/** meshd's extension of `GET /info`, from the node's local view. */
export interface MeshInfo {
  readonly Version: string
  readonly Tasks: number
  readonly TasksRunning: number
  readonly Stale: true
  readonly CatalogIndex: number
  readonly Leader: string | null
  readonly Runtime: string
}

/** A line of `GET /events`: an event of the cluster (scope `swarm`) or of the node's engine. */
export interface ApiEvent {
  readonly Type: string
  readonly Action: string
  readonly Actor: { readonly ID: string; readonly Attributes: Readonly<Record<string, string>> }
  readonly scope: string
  readonly time: number
  readonly timeNano: number
}

/** The parts of an error. Clients may rely on `code`, but the texts can change. */
export interface ErrorParts extends Problem {
  /**
   * The error's stable code. Empty for an error of the engine. A newer daemon may send other codes.
   */
  readonly code: FaultCode | `dashboard/${string}` | ''
  /** The code of `hint`, for a client that does not trust the words of the node that responds. */
  readonly remedy?: Remedy
}

/** The body of an error. Docker's clients read `message`, which is Swarm's if Swarm has the error. */
export interface ErrorResponse extends ErrorParts {
  readonly message: string
}

/** An image's digest and platforms, from the engine's `GET /distribution/{name}/json`. */
export interface ImageDistribution {
  readonly Descriptor: {
    readonly digest: string
    readonly mediaType?: string
    readonly size?: number
  }
  readonly Platforms: readonly { readonly architecture?: string; readonly os?: string }[] | null
}
