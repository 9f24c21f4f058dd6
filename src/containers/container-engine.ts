import type { ContainerSettings, Driver } from '../model/container-spec.ts'
import type { ContainerStatus, LogLine, LogQuery } from '../model/container-status.ts'
import type { HostModePort } from '../model/docker.ts'

/** A container engine as a few verbs; `docker` and `process` implement it, one contract suite runs on both. */
export interface ContainerEngine {
  readonly kind: 'docker' | 'process'
  /** Facts for `node inspect`; rejects when the engine does not answer. */
  describe(): Promise<EngineDescription>
  /**
   * Makes the container (not started); idempotent per task id. Pulls a tag every time, and a
   * digest when it is missing.
   * Rejects, as all of these do, with an `EngineFault` that says why.
   */
  create(request: ContainerRequest, watch?: CreateWatch): Promise<ContainerHandle>
  start(id: string): Promise<void>
  /** Stop signal, then SIGKILL after the grace period; resolves when it has ended. */
  stop(
    id: string,
    options: { readonly signal: string | null; readonly graceMs: number },
  ): Promise<void>
  /** Removes the (stopped) container; fine when it is gone. */
  remove(id: string): Promise<void>
  /** Null when there is no such container. */
  inspect(id: string): Promise<ContainerState | null>
  /**
   * Lists the containers of this node's tasks, running or not. It is one request, and a container
   * that is blocked in the engine does not delay it.
   */
  list(): Promise<readonly ContainerSummary[]>
  /**
   * What the container of a task printed, oldest first; nothing when there is none, or when it never
   * ran. Followed, it ends with the container. Faults as all the others do.
   */
  logs(taskId: string, query: LogQuery, signal: AbortSignal): AsyncIterable<LogLine>
  /**
   * Subscribes to the engine's events, which are hints and can be lost.
   *
   * @param listener - Called with the id of a container that may have changed.
   * @param resumed - Called when the event stream (re)connects: any container may have changed.
   * @returns A function that ends the subscription.
   */
  watch(listener: (id: string) => void, resumed?: () => void): () => void
  /** Removes what the engine keeps for this node besides containers, when it leaves its cluster. */
  leave?(): Promise<void>
  close(): Promise<void>
}

export interface CreateWatch {
  /** How a transfer of the image comes on, for people; as often as the engine says something. */
  readonly progress: (text: string) => void
  /** Nobody wants the container any more: a transfer for it alone is given up. */
  readonly signal: AbortSignal
}

export interface EngineDescription {
  readonly version: string
  readonly architecture: string
  readonly os: string
  readonly nanoCpus: number
  readonly memoryBytes: number
  readonly labels: Readonly<Record<string, string>>
}

export interface ContainerRequest {
  readonly taskId: string
  /** `service.slot.taskid`, Swarm's naming. */
  readonly name: string
  readonly image: string
  readonly command: readonly string[]
  readonly args: readonly string[]
  readonly env: readonly string[]
  /** Service's container labels and ours (cluster, node, task, service, slot). */
  readonly labels: Readonly<Record<string, string>>
  readonly nanoCpus: number
  readonly memoryBytes: number
  /** 0: no limit. */
  readonly pidsLimit: number
  /** Beyond the memory limit; null: as the engine has it, -1: no limit. */
  readonly swapBytes: number | null
  readonly swappiness: number | null
  /** Templates in it are expanded. */
  readonly settings: ContainerSettings
  readonly stopSignal: string | null
  readonly logDriver: Driver | null
  /** As a client's `X-Registry-Auth` brought it: not for logs. */
  readonly registryAuth: string | null
  /** Ports on the node's own address; `process` puts the first into PORT. */
  readonly hostPorts: readonly HostModePort[]
  /** Ports that the ingress will dial; `process` puts the first into PORT. */
  readonly targetPorts: readonly number[]
  /** Facts that the built-in `meshd/whoami` prints; also put into the environment as MESH_*. */
  readonly facts: Readonly<Record<'task' | 'slot' | 'node' | 'service', string>>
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
}

export interface ContainerState extends ContainerStatus, ContainerSummary {}
