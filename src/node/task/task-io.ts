// The interface of `TaskMachine`: the events that it takes and the effects that it requests.
import type { ContainerStatus } from '#model/container-status.ts'
import type { DesiredState, ProbeRequest } from '#model/docker.ts'
import type { TaskRecord } from '#model/observed.ts'
import type { FailedProbeRequest } from './probe-response.ts'
import type { PortListing } from './port-readiness.ts'

/** An event for one task: a change in the catalog, in its container, or the result of an effect. */
export type TaskInput =
  | { readonly kind: 'desired'; readonly desired: DesiredState }
  /** The task was deleted from the catalog, so its container and its record must be removed. */
  | { readonly kind: 'unassigned' }
  /** The task had ended before this daemon started, but a recovered catalog is older than its end. */
  | { readonly kind: 'end-unrecorded' }
  /** The daemon is stopping, and the task cannot outlive it (process engine only). */
  | { readonly kind: 'daemon-stopping' }
  /** The first inspection, or one after a failed request. An unfinished effect is repeated. */
  | { readonly kind: 'resync'; readonly container: ContainerStatus | null }
  /** An inspection after an engine event or a listing. Null means that there is no container. */
  | { readonly kind: 'inspected'; readonly container: ContainerStatus | null }
  /** The container's process has ended, but the engine is unreachable and cannot say how. */
  | { readonly kind: 'process-exited' }
  /** Since `process-exited`, a healthy engine has had enough time to report the exit. */
  | { readonly kind: 'exit-unreported' }
  | { readonly kind: 'created'; readonly container: ContainerStatus | null }
  /** Why the container may not be created or started yet. Empty when the wait has ended. */
  | { readonly kind: 'waiting'; readonly reason: string }
  /** Progress of the image pull. */
  | { readonly kind: 'progress'; readonly text: string }
  | { readonly kind: 'create-failed'; readonly reason: string; readonly isRetryable: boolean }
  | { readonly kind: 'retry-due' }
  | { readonly kind: 'started'; readonly container: ContainerStatus | null }
  /** The container runs. `started` follows once it listens where the service's other tasks do. */
  | { readonly kind: 'awaiting-sockets'; readonly container: ContainerStatus }
  /** The task is to stop, and the engine was not asked to start it. */
  | { readonly kind: 'start-cancelled' }
  /** The engine has been starting the container for unusually long. */
  | { readonly kind: 'start-slow' }
  | { readonly kind: 'start-failed'; readonly reason: string }
  /** The container was removed before it had run. */
  | { readonly kind: 'pruned' }
  /** The result of connecting to a batch of target ports. */
  | {
      readonly kind: 'probed'
      readonly accepted: readonly number[]
      readonly refused: readonly number[]
      /** The first request that failed. Its port is among `refused`. */
      readonly failedRequest?: FailedProbeRequest | undefined
      /** Where the task listens, if that was read anew. */
      readonly listeners?: readonly string[] | undefined
      /** If the task's sockets are visible, they decide about the ports without a request. */
      readonly listing?: PortListing | undefined
    }
  /** The published ports changed in a way that needs no new container. */
  | {
      readonly kind: 'ports-changed'
      readonly targetPorts: ReadonlySet<number>
      readonly probedPorts: readonly number[]
      readonly awaitedPorts: readonly number[]
      readonly requests?: readonly ProbeRequest[]
    }
  /** The task's record is too large to be published, so no node could route to the task. */
  | { readonly kind: 'record-too-large' }
  /** No node routes to the task any more, and its connections have ended or timed out. */
  | { readonly kind: 'drained' }
  | { readonly kind: 'stopped'; readonly container: ContainerStatus | null }
  | { readonly kind: 'removed' }

/**
 * An action for the controller, which performs effects in order. At most one of `create`, `start`,
 * `drain`, `stop` and `remove` is in progress at a time.
 */
export type TaskEffect =
  | { readonly kind: 'create' }
  /** Abort the image pull. `create-failed` follows, or `created` if it was too late. */
  | { readonly kind: 'cancel-create' }
  /** Send `retry-due` after `delayMs`. */
  | { readonly kind: 'retry-create'; readonly delayMs: number }
  | { readonly kind: 'start'; readonly containerId: string }
  /** Probe `probeTargets` and send `probed`, for as long as `shouldProbe` is true. */
  | { readonly kind: 'probe-ports' }
  | { readonly kind: 'drain' }
  | { readonly kind: 'stop'; readonly containerId: string }
  | { readonly kind: 'remove'; readonly containerId: string }
  /** Publish the task's status. */
  | { readonly kind: 'report'; readonly report: TaskReport }
  /** The container is removed: withdraw the task's record. */
  | { readonly kind: 'withdraw' }

/** A task's status. The controller adds the service, generation and time to make it a record. */
export type TaskReport = Omit<TaskRecord, 'service' | 'generation' | 'at'>
