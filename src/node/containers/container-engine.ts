import { maxLastLineLength } from '#model/container-status.ts'
import type { EngineGuards } from '#model/engine-guards.ts'
import { asData } from '#mesh/base/mesh-error.ts'
import type { ContainerSettings, Driver } from '#model/container-spec.ts'
import type { ContainerStatus, LogLine, LogQuery } from '#model/container-status.ts'
import type { GenericResource, HostModePort, Task } from '#model/docker.ts'
import type { ContainerOptions } from '#model/labels/container-options.ts'
import type { OverlayIdentity } from '#model/network.ts'
import type { CreatedAccess, TaskAccess } from './task-access.ts'
import type { EngineNetworks } from './engine-networks.ts'
import type { EngineVolumes } from './engine-volumes.ts'

/**
 * Runs a node's containers; SwarmKit calls this the executor. `DockerEngine` and `ProcessEngine`
 * implement it, and one contract test runs on both.
 *
 * Every method fails with a `MeshError` that carries an `EngineFault`.
 */
export interface ContainerEngine {
  readonly kind: 'docker' | 'process'
  /** The operations on the engine's networks. Absent if the engine ignores networks. */
  readonly networks?: EngineNetworks
  /** The operations on the engine's volumes. Absent if the engine has no mounts. */
  readonly volumes?: EngineVolumes
  /** Returns the engine's version and resources. The agent also uses it as a health check. */
  describe(): Promise<EngineDescription>
  /**
   * The health check of an idle engine. Absent if `describe` and `list` cost nothing, and can therefore
   * be called at a fixed period.
   */
  ping?(): Promise<void>
  /**
   * Creates a task's container without starting it. Idempotent per task id. An image tag is pulled
   * every time, and a digest only if it is missing.
   */
  create(request: ContainerRequest, observer?: CreateObserver): Promise<ContainerHandle>
  /** Starts a container. Does nothing if it was started before, because a task runs only once. */
  start(id: string): Promise<void>
  /**
   * Sends the stop signal, then SIGKILL after `graceMs`. Null selects what the container was created
   * with. Resolves when the container has exited.
   */
  stop(
    id: string,
    options: { readonly signal: string | null; readonly graceMs: number | null },
  ): Promise<void>
  /** Removes a container. Succeeds if it does not exist. */
  remove(id: string): Promise<void>
  /** Returns a container's current state, or null if there is no such container. */
  inspect(id: string): Promise<ContainerState | null>
  /**
   * Lists the containers of this node's tasks, running or not. It is one request, and a container
   * that is blocked in the engine does not delay it.
   */
  list(): Promise<readonly ContainerSummary[]>
  /**
   * Reads the log of a task's container, oldest line first. The log is empty if the container does
   * not exist or never ran. A followed log ends when the container exits.
   */
  logs(taskId: string, query: LogQuery, signal: AbortSignal): AsyncIterable<LogLine>
  /**
   * Subscribes to the engine's events, which are hints and can be lost.
   *
   * @param onEvent - Called with the id of a container that may have changed.
   * @param onReconnect - Called when the event stream (re)connects or the engine is reconfigured: its
   *   description and any container may have changed.
   * @returns A function that ends the subscription.
   */
  watch(onEvent: (id: string) => void, onReconnect?: () => void): () => void
  /** Returns the way into a running task, for `meshctl exec` and `meshctl port-forward`. */
  access?(taskId: string): Promise<TaskAccess>
  /** Returns the way into the created container of a one-off. */
  accessCreated?(taskId: string): Promise<CreatedAccess>
  /**
   * Returns the ports that an image exposes, such as `80/tcp`, or null if the engine lacks the image.
   *
   * @param pull - With it, a missing image is pulled first.
   */
  exposedPorts?(
    image: string,
    pull?: { readonly registryAuth: string | null; readonly signal: AbortSignal },
  ): Promise<string[] | null>
  /** Whether the engine finds `path` as the source of a bind mount. Absent if it has no mounts. */
  canMount?(path: string): Promise<boolean>
  /** Removes what the engine keeps for this node besides containers, when it leaves its cluster. */
  leave?(): Promise<void>
  /** Releases the engine client. Docker containers keep running; processes are killed. */
  close(): Promise<void>
}

/** Follows and cancels the image pull of a `create` call. */
export interface CreateObserver {
  /** Receives a line of text for the operator whenever the pull advances. */
  readonly onProgress: (text: string) => void
  /** Cancels the call. The pull is aborted unless another task also waits for it. */
  readonly signal: AbortSignal
}

/** The images that were pushed to the cluster, which an engine gets from this node's daemon. */
export interface PushedImages {
  /** Returns from where the engine can pull a spec's image, or null if the image was not pushed. */
  locate(reference: string): Promise<PushedImageSource | null>
}

/** How the engine pulls a pushed image. */
export interface PushedImageSource {
  /** The reference to pull and to run, with a digest. */
  readonly local: string
  /** The credentials for the pull, as the value of `X-Registry-Auth`. They must not be logged. */
  readonly registryAuth: string
  /** Why the daemon could not serve a blob, which the engine's error does not tell; or null. */
  readonly failure: () => string | null
  /** Makes the registry speak TLS, and returns the CA that the engine must trust. */
  readonly enableTls: () => RegistryCa
}

/** The CA of a registry's certificate. */
export interface RegistryCa {
  /** The registry's host and port. */
  readonly registry: string
  /** A name for the CA's file, without an extension. */
  readonly name: string
  readonly pem: string
}

/** What an engine reports about itself and its machine, for `node inspect` and the scheduler. */
export interface EngineDescription {
  readonly version: string
  readonly architecture: string
  readonly os: string
  readonly nanoCpus: number
  readonly memoryBytes: number
  readonly genericResources?: readonly GenericResource[]
  readonly labels: Readonly<Record<string, string>>
  /** Its log, network and volume drivers, sorted. */
  readonly plugins?: readonly { readonly Type: string; readonly Name: string }[]
  /** Absent if meshd does not see the engine's process. */
  readonly guards?: EngineGuards
  /** The ids that a container's root has on the host. Present only with `userns-remap`. */
  readonly idOffsets?: { readonly uid: number; readonly gid: number }
}

/** Everything that an engine needs to create the container of one task. */
export interface ContainerRequest {
  readonly taskId: string
  /** The container's name, which is `service.slot.taskid` as in Swarm. */
  readonly name: string
  readonly image: string
  /** The task replaces a task of another version. */
  readonly isUpdate?: boolean
  /** The input of its command ends with that of the client that attaches. */
  readonly isOneOff?: boolean
  /** A tag that the engine already has is not pulled again. */
  readonly prefersLocalImage?: boolean
  /** Clients may wait for the task, so its health check also runs early. See `early-checks.ts`. */
  readonly hasEarlyChecks?: boolean
  readonly command: readonly string[]
  readonly args: readonly string[]
  readonly env: readonly string[]
  /** The spec's container labels, plus the `mesh.*` and `com.docker.swarm.*` labels. */
  readonly labels: Readonly<Record<string, string>>
  /** CPU limit in billionths of a CPU. For this and the next two limits, 0 means unlimited. */
  readonly nanoCpus: number
  readonly memoryBytes: number
  readonly pidsLimit: number
  /** Swap in addition to `memoryBytes`. Null selects the engine's default, and -1 is unlimited. */
  readonly swapBytes: number | null
  readonly swappiness: number | null
  /** The rest of the container spec, with its templates expanded. */
  readonly settings: ContainerSettings
  /** The sources of the mounts that meshd has written for this task alone, such as its secrets. */
  readonly ownFiles?: readonly string[]
  /** What the `mesh.container.*` labels add. */
  readonly options?: ContainerOptions
  readonly stopSignal: string | null
  /** The grace period of a stop that names none, as when the engine shuts down. */
  readonly stopGraceMs?: number
  readonly logDriver: Driver | null
  /** The client's `X-Registry-Auth` header. It holds credentials and must not be logged. */
  readonly registryAuth: string | null
  /** Host-mode ports. The process engine passes the first one to the task as `PORT`. */
  readonly hostPorts: readonly HostModePort[]
  /** The ports that the ingress dials at first. A container that has any must be reachable from the host. */
  readonly targetPorts: readonly number[]
  readonly overlays?: readonly OverlayAttachment[]
  /** Networks that the engine has by itself, such as `host`. The process engine ignores both kinds. */
  readonly localNetworks?: readonly {
    readonly name: string
    readonly aliases?: readonly string[]
    readonly driverOpts?: Readonly<Record<string, string>>
    readonly isScoped?: true
  }[]
  /** Those of `localNetworks` that the engine must create if it lacks them. */
  readonly scopedNetworks?: Task['LocalNetworks']
  /**
   * The task's id, slot, node and service, which it gets as environment variables; see
   * `identityEnv`.
   */
  readonly identity: Readonly<Record<'task' | 'slot' | 'node' | 'service', string>>
}

/** A task's place on an overlay network, whose bridge network the engine already has. */
export interface OverlayAttachment extends OverlayIdentity {
  /** The task's IPv4 address on the network, without a prefix length. */
  readonly address: string
}

export interface ContainerHandle {
  readonly id: string
}

/** A container as a listing shows it. */
export interface ContainerSummary {
  readonly id: string
  readonly taskId: string
  /**
   * An opaque value that changes with the container's run state, health or network attachment.
   * `list` and `inspect` give the same value for the same state.
   */
  readonly revision: string
  /** Only in a listing, and only while it runs: the volumes and paths that it mounts writable. */
  readonly writesTo?: readonly string[]
  /** Only in a listing: the service and the slot of its task, which may have left the catalog. */
  readonly replica?: { readonly serviceId: string; readonly slot: number }
}

/** A container as an inspection shows it. */
export interface ContainerState extends ContainerStatus, ContainerSummary {}

/** Returns the `MESH_*` variables that tell a task its id, slot, node and service. */
export function identityEnv({ identity }: ContainerRequest): Readonly<Record<string, string>> {
  return {
    MESH_TASK: identity.task,
    MESH_SLOT: identity.slot,
    MESH_NODE: identity.node,
    MESH_SERVICE: identity.service,
  }
}

/** Returns the last non-blank line of a container's output, shortened to fit a table, or null. */
export function lastLineOf(text: string): string | null {
  const line = text.trimEnd().split('\n').at(-1)?.trim() ?? ''
  return line === '' ? null : asData(line).slice(0, maxLastLineLength)
}
