import type { LeaderView } from '#mesh/node/mesh-node.ts'
import type { Explanation } from '../scheduler/explain.ts'
import { LeaderLoop, type LeaderDeps } from './leader-loop.ts'

/**
 * Runs on every manager, and runs a `LeaderLoop` for each term in which this node is the Raft
 * leader.
 */
export class Leader {
  readonly #deps: LeaderDeps
  readonly #unsubscribers: (() => void)[] = []
  #loop: LeaderLoop | null = null

  constructor(deps: LeaderDeps) {
    this.#deps = deps
  }

  start(): void {
    const { mesh, watchView } = this.#deps
    this.#unsubscribers.push(mesh.watchLeader((view) => this.#onLeaderChange(view)))
    this.#unsubscribers.push(watchView(() => this.#loop?.notify()))
  }

  /** Why tasks are pending, by task id and by service id. Empty unless this node is the leader. */
  explanations(): ReadonlyMap<string, Explanation> {
    return this.#loop?.explanations ?? new Map()
  }

  /** Stops proposing. A proposal that is in flight may still be committed. */
  stop(): void {
    for (const unsubscribe of this.#unsubscribers.splice(0)) unsubscribe()
    this.#stopLoop()
  }

  #onLeaderChange(view: LeaderView): void {
    if (view.isSelf && this.#loop?.term === view.term) return
    this.#stopLoop()
    if (!view.isSelf) return
    this.#loop = new LeaderLoop(view, this.#deps)
    // It rejects only on a bug, and the unhandled rejection then ends the process.
    void this.#loop.run()
  }

  #stopLoop(): void {
    this.#loop?.stop()
    this.#loop = null
  }
}
