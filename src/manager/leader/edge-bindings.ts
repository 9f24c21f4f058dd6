import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Change } from '#mesh/catalog/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { bindingChangesOf, servedEdgeOf, vacancyChangesOf } from '#model/cluster/edge-containers.ts'
import { servesEdge } from '#model/cluster/edge-nodes.ts'
import { hasSameItems } from '#model/edge/declarations.ts'
import { vacantNamesOf } from '#model/edge/scope/vacant-names.ts'
import type { ClusterView } from '#model/observed.ts'
import { whileLeader, type WhileLeaderDeps } from './while-leader.ts'

interface EdgeBindingsDeps extends WhileLeaderDeps {
  readonly node: WhileLeaderDeps['node'] & Pick<MeshNode, 'propose' | 'self'>
  readonly view: () => ClusterView
  readonly watchView: (listener: () => void) => () => void
}

/** When the controller runs. The minimum interval bounds the writes that a node's containers can cause. */
const spec = { kinds: ['edge', 'service'], resyncMs: 300_000, minIntervalMs: 500 }

/**
 * The shortest timeout that resolv.conf(5) can set. Only its duration marks a lookup as timed out:
 * `EAI_AGAIN` also results when systemd-resolved refuses a name without a dot.
 */
const minLookupTimeoutMs = 1000

/** While this node leads, it records which owner each name of the edge leads to. */
export function recordBindings(deps: EdgeBindingsDeps): Disposable {
  return followEdge('bindings', deps, () => bindingChangesOf(deps.view(), deps.clock.nowMs()))
}

/**
 * While this node leads, it looks up the file's vacant names. It is a controller of its own, so that a slow
 * name server delays no binding. A name whose lookup times out stays vacant until a later pass.
 *
 * @param lookUp - Rejects if it finds no address.
 */
export function checkVacantNames(
  deps: EdgeBindingsDeps,
  lookUp: (host: string) => Promise<unknown>,
): Disposable {
  const { node, view, clock } = deps
  return followEdge('vacant-names', deps, async () => {
    const edge = servedEdgeOf(view())
    const names = edge ? vacantNamesOf(edge) : []
    // A node outside the edge may have other name servers.
    if (names.length === 0 || !servesEdge(view().catalog, node.self)) return []

    // One at a time, because a lookup holds a thread of the pool that also writes the Raft log.
    const hasAddress = new Map<string, boolean>()
    for (const name of names) {
      const startedAtMs = clock.monotonicMs()
      try {
        await lookUp(name)
        hasAddress.set(name, true)
      } catch (error) {
        const isNotFound = (error as NodeJS.ErrnoException).code === 'ENOTFOUND'
        const isRefused = clock.monotonicMs() - startedAtMs < minLookupTimeoutMs
        if (isNotFound || isRefused) hasAddress.set(name, false)
      }
    }
    return vacancyChangesOf(view(), hasAddress)
  })
}

/** Proposes the result of `decide` after each change of the edge, a service or a container. */
function followEdge(
  name: string,
  deps: EdgeBindingsDeps,
  decide: () => Change[] | Promise<Change[]>,
): Disposable {
  const { node, view } = deps
  return whileLeader({ ...spec, name }, deps, ({ controller, scope }) => {
    let lastListings: readonly unknown[] = []
    const followListings = (): void => {
      const listings = [...(view().observed.listings?.values() ?? [])]
      if (!hasSameItems(listings, lastListings)) void controller.run()
      lastListings = listings
    }
    scope.defer(deps.watchView(followListings))

    return {
      async pass(signal) {
        const changes = await decide()
        if (changes.length === 0 || signal.aborted) return
        const result = await node.propose(changes)
        if (result.kind === 'refused') throw new MeshError({ code: result.refusal.code })
      },
    }
  })
}
