import type { OverlayAttachment } from '../containers/container-engine.ts'
import type { NetworkStatus } from '../model/observed.ts'
import type { TaskView } from '../model/task.ts'

/** A task's overlay networks, or why this node cannot provide them. */
export type OverlaysResult =
  | { readonly kind: 'ready'; readonly overlays: readonly OverlayAttachment[] }
  | { readonly kind: 'failed'; readonly reason: string }

/** The overlay networks of this node, as the agent uses them. No method rejects. */
export interface TaskOverlays {
  /** Begins to manage the networks. `onStatus` is called after every check of the machine. */
  start(onStatus: (status: NetworkStatus) => void): void
  /** Waits, for a bounded time, until the task's networks, rules and DNS server are usable. */
  prepare(task: TaskView, signal: AbortSignal): Promise<OverlaysResult>
  /** Removes all networks, because the node leaves its cluster. */
  leave(): Promise<void>
  /** Stops managing the networks, and leaves them as they are. */
  close(): void
}
