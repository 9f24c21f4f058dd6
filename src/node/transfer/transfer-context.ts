// What the source and the destination of a transfer share: their dependencies and their messages.
import * as z from 'zod'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Log } from '#mesh/base/log.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ImagePullOptions } from '../containers/docker/images.ts'
import type { EngineVolumes } from '../containers/engine-volumes.ts'
import type { NodeStreams } from '../streams/node-streams.ts'

export interface TransferContext {
  readonly self: NodeId
  readonly view: () => ClusterView
  /** Calls the listener after each change of the view. Returns a function that unsubscribes. */
  readonly watchView: (listener: () => void) => () => void
  readonly streams: Pick<NodeStreams, 'open' | 'serve'>
  readonly engine: Omit<EngineVolumes, 'list' | 'watch'>
  /** @throws EngineFault if the engine cannot get the image. */
  readonly pullImage: (image: ImagePullOptions, signal: AbortSignal) => Promise<unknown>
  /** Called with the name of a volume whose data or marker has been replaced. */
  readonly onChanged: (name: string) => void
  readonly clock: Clock
  readonly log: Log
}

/**
 * The service of the source. Its parameters are `transfer`, `volume` (both ids) and `step`: `describe`,
 * `catch-up` or `stop`, which respond with JSON, `patch` with the index of a large `file`, or a
 * `CopyPass`, which starts rsync with `features`.
 */
export const transferService = 'transfer'

/** The response to `describe`. */
export const descriptionSchema = z.object({
  bytes: z.number(),
  idRange: z.string(),
  labels: z.record(z.string(), z.string()),
})

/** The files to patch, and the passes to run. The response to `stop` comes once nothing writes to the volume. */
export const finalCopySchema = z.object({
  largeFiles: z.array(z.string()),
  passes: z.array(z.enum(['changed', 'changed-sparse', 'rest'])),
})

/**
 * Resolves as soon as `condition` holds for the view.
 *
 * @throws The reason of `signal`.
 */
export async function waitForView(
  { view, watchView }: TransferContext,
  signal: AbortSignal,
  condition: (view: ClusterView) => boolean,
): Promise<void> {
  signal.throwIfAborted()
  if (condition(view())) return
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const abort = (): void => reject(signal.reason)
  signal.addEventListener('abort', abort)
  const unwatch = watchView(() => condition(view()) && resolve())
  await promise.finally(() => {
    unwatch()
    signal.removeEventListener('abort', abort)
  })
}
