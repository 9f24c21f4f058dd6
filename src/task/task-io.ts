import type { ContainerStatus } from '../model/container-status.ts'
import type { DesiredState } from '../model/docker.ts'
import type { TaskRecord } from '../model/observed.ts'

export type TaskInput =
  | { readonly kind: 'desired'; readonly desired: DesiredState }
  /** The catalog no longer has it: nothing of it may stay. */
  | { readonly kind: 'forgotten' }
  /** The daemon stops, and its tasks with it. */
  | { readonly kind: 'daemon-stops' }
  /** The first inspection, or one after a failed request. An unfinished effect is repeated. */
  | { readonly kind: 'engine-read'; readonly container: ContainerStatus | null }
  /** Something happened to the container; null when there is none. */
  | { readonly kind: 'container-seen'; readonly container: ContainerStatus | null }
  | { readonly kind: 'created'; readonly container: ContainerStatus | null }
  /** How the transfer of its image comes on. */
  | { readonly kind: 'progress'; readonly text: string }
  /** `mayPass`: the same may go better a little later. */
  | { readonly kind: 'create-failed'; readonly because: string; readonly mayPass: boolean }
  | { readonly kind: 'retry-due' }
  | { readonly kind: 'started'; readonly container: ContainerStatus | null }
  /** The engine has been starting the container for unusually long. */
  | { readonly kind: 'start-slow' }
  | { readonly kind: 'start-failed'; readonly because: string }
  /** The result of connecting to a batch of target ports. */
  | {
      readonly kind: 'probed'
      readonly accepted: readonly number[]
      readonly refused: readonly number[]
    }
  /** Its published ports changed in a way that needs no new container. */
  | {
      readonly kind: 'ports-changed'
      readonly probedPorts: readonly number[]
      readonly awaitedPorts: readonly number[]
    }
  /** Its record is too large to be published, so no node could route to it. */
  | { readonly kind: 'record-too-large' }
  /** Nobody sends it new connections, and the open ones are gone or were given up. */
  | { readonly kind: 'drained' }
  | { readonly kind: 'stopped'; readonly container: ContainerStatus | null }
  | { readonly kind: 'removed' }

/** Performed in order. Of `create`, `start`, `drain`, `stop` and `remove` one at most is under way. */
export type TaskEffect =
  | { readonly kind: 'create' }
  /** Nobody wants it any more: what it waits for is given up, and `create-failed` follows. */
  | { readonly kind: 'abandon-create' }
  /** Answered by `retry-due`. */
  | { readonly kind: 'retry-create'; readonly delayMs: number }
  | { readonly kind: 'start'; readonly containerId: string }
  /** Probe `probeTargets` and answer with `probed`, for as long as `isProbed` holds. */
  | { readonly kind: 'probe-ports' }
  | { readonly kind: 'drain' }
  | { readonly kind: 'stop'; readonly containerId: string }
  | { readonly kind: 'remove'; readonly containerId: string }
  | { readonly kind: 'report'; readonly report: TaskReport }
  /** Nothing is left of it: no container, and no record should be. */
  | { readonly kind: 'forget' }

/** What the machine knows of a record; its driver adds whose it is and when it was. */
export type TaskReport = Omit<TaskRecord, 'service' | 'generation' | 'at'>
