import type { OverlayAttachment } from '../containers/container-engine.ts'
import type { NetworkStatus } from '#model/observed.ts'
import type { TaskView } from '#model/task.ts'

/** A task's overlay networks, or why this node cannot provide them. */
export type OverlaysResult =
  | { readonly kind: 'ready'; readonly overlays: readonly OverlayAttachment[] }
  | { readonly kind: 'failed'; readonly reason: string; readonly hint?: string }

/** The overlay networks of this node, as the agent uses them. No method rejects. */
export interface TaskOverlays {
  /** Begins to manage the networks. `onStatus` is called after every check of the machine. */
  start(onStatus: (status: NetworkStatus) => void): void
  /** Waits until the task's networks, rules and DNS server are usable, or gives up. */
  prepare(task: TaskView, signal: AbortSignal): Promise<OverlaysResult>
  /** Waits, for a bounded time, until the guarded tasks of other nodes accept a new task's calls. */
  waitForAdmission(task: TaskView, signal: AbortSignal): Promise<void>
  /** Returns the ports that the task's main process `pid` listens on, or null if that is unknown. */
  listeningPorts(task: TaskView, pid: number): Promise<readonly number[] | null>
  /** Waits, for a bounded time, until a new task listens where the service's other tasks do. */
  waitForPorts(task: TaskView, pid: number, signal: AbortSignal): Promise<void>
  /**
   * Resolves when no node sends new connections to the task over its networks, and its open ones
   * have ended or `timeoutMs` has passed.
   */
  drain(task: TaskView, pid: number, timeoutMs: number): Promise<void>
  /** Removes all networks, because the node leaves its cluster. */
  leave(): Promise<void>
  /** Stops managing the networks, and leaves them as they are. */
  close(): void
}
