import { MeshError } from '#mesh/base/mesh-error.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { bindingChangesOf } from '#model/cluster/edge-containers.ts'
import { hasSameItems } from '#model/edge/declarations.ts'
import type { ClusterView } from '#model/observed.ts'
import { whileLeader, type WhileLeaderDeps } from './while-leader.ts'

interface EdgeBindingsDeps extends WhileLeaderDeps {
  readonly node: WhileLeaderDeps['node'] & Pick<MeshNode, 'propose'>
  readonly view: () => ClusterView
  readonly watchView: (listener: () => void) => () => void
}

/** When the controller runs. The minimum interval bounds the writes that a node's containers can cause. */
const spec = { name: 'bindings', kinds: ['edge', 'service'], resyncMs: 300_000, minIntervalMs: 500 }

/** While this node leads, it records which owner each name of the edge leads to. */
export function recordBindings(deps: EdgeBindingsDeps): Disposable {
  const { node, view, clock } = deps
  return whileLeader(spec, deps, ({ controller, scope }) => {
    let lastListings: readonly unknown[] = []
    const followListings = (): void => {
      const listings = [...(view().observed.listings?.values() ?? [])]
      if (!hasSameItems(listings, lastListings)) void controller.run()
      lastListings = listings
    }
    scope.defer(deps.watchView(followListings))

    return {
      async pass() {
        const changes = bindingChangesOf(view(), clock.nowMs())
        if (changes.length === 0) return
        const result = await node.propose(changes)
        if (result.kind === 'refused') throw new MeshError({ code: result.refusal.code })
      },
    }
  })
}
