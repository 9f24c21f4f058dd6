import { untilAborted } from '#platform/runtime/deadline.ts'

/** This node's view of the cluster, or a part of it, and its changes. */
export interface WatchedView<View> {
  readonly view: () => View
  /** Calls the listener after each change of the view. Returns a function that unsubscribes. */
  readonly watchView: (listener: () => void) => () => void
}

/**
 * Resolves as soon as `condition` holds for the view.
 *
 * @throws The reason of `signal`.
 */
export async function waitForView<View>(
  { view, watchView }: WatchedView<View>,
  signal: AbortSignal,
  condition: (view: View) => boolean,
): Promise<void> {
  signal.throwIfAborted()
  if (condition(view())) return
  const { promise, resolve } = Promise.withResolvers<void>()
  const unwatch = watchView(() => condition(view()) && resolve())
  await untilAborted(signal, () => promise).finally(unwatch)
}
