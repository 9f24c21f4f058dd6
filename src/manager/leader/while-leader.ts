import type { LeaderView, MeshNode } from '#mesh/node/mesh-node.ts'
import { Controller } from '#platform/runtime/controller.ts'
import type {
  ControllerDeps,
  ControllerPass,
  ControllerSpec,
} from '#platform/runtime/controller.ts'

/** What a controller of the leader needs of the daemon. */
export interface WhileLeaderDeps extends ControllerDeps {
  readonly node: Pick<MeshNode, 'watchCatalog' | 'watchLeader' | 'barrier'>
}

/** One Raft term in which this node leads. */
export interface LeaderTerm {
  readonly view: LeaderView
  /** Runs the passes of this term. Its signal aborts when the term ends. */
  readonly controller: Controller
  /** Holds the resources of this term, and is disposed when the term ends. */
  readonly scope: DisposableStack
  /** Puts a read barrier before the next pass. Call it after a write outside a pass. */
  requireBarrier(): void
}

/** A controller that runs only on the leader. Disposal stops it; a proposal in flight may still be committed. */
export interface LeaderController<Loop> extends Disposable {
  /** The loop of the current term. Null unless this node leads. */
  readonly current: Loop | null
}

/**
 * Runs a `Controller` for each term in which this node is the Raft leader. `start` creates the state
 * of one term, so none of it reaches the next.
 *
 * A read barrier precedes the first pass, because a new leader may not have applied all writes that
 * its predecessor acknowledged. Another follows each failed pass, whose write may have been committed.
 */
export function whileLeader<Loop extends { readonly pass: ControllerPass }>(
  spec: ControllerSpec,
  deps: WhileLeaderDeps,
  start: (term: LeaderTerm) => Loop,
): LeaderController<Loop> {
  let current: { readonly term: LeaderTerm; readonly loop: Loop } | null = null

  function beginTerm(view: LeaderView): void {
    let isCurrent = false
    const pass = async (signal: AbortSignal): Promise<void> => {
      try {
        // `requireBarrier` may be called during a barrier, for a write that came after it.
        while (!isCurrent && !signal.aborted) {
          isCurrent = true
          await deps.node.barrier()
        }
        if (!signal.aborted) await loop.pass(signal)
      } catch (error) {
        isCurrent = false
        throw error
      }
    }

    const scope = new DisposableStack()
    const controller = scope.use(new Controller({ ...spec, pass }, deps))
    const term = { view, controller, scope, requireBarrier: () => void (isCurrent = false) }
    const loop = start(term)
    current = { term, loop }
  }

  function endTerm(): void {
    current?.term.scope.dispose()
    current = null
  }

  const stopWatching = deps.node.watchLeader((view) => {
    if (view.isSelf && current?.term.view.term === view.term) return
    endTerm()
    if (view.isSelf) beginTerm(view)
  })
  return {
    get current() {
      return current?.loop ?? null
    },
    [Symbol.dispose]() {
      stopWatching()
      endTerm()
    },
  }
}
