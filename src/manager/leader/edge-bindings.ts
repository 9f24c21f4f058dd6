import type { Clock } from '#mesh/base/clock.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Change } from '#mesh/catalog/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { bindingChangesOf, servedEdgeOf, vacancyChangesOf } from '#model/cluster/edge-containers.ts'
import { servesEdge } from '#model/cluster/edge-nodes.ts'
import { hasSameItems } from '#model/edge/declarations.ts'
import { vacantNamesOf } from '#model/edge/scope/vacant-names.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ResolverConfig } from '#platform/runtime/name-servers.ts'
import { whileLeader, type WhileLeaderDeps } from './while-leader.ts'

interface EdgeBindingsDeps extends WhileLeaderDeps {
  readonly node: WhileLeaderDeps['node'] & Pick<MeshNode, 'propose' | 'self'>
  readonly view: () => ClusterView
  readonly watchView: (listener: () => void) => () => void
}

/** The resolver of this node. */
interface HostResolver {
  /** Rejects if it finds no address. */
  readonly lookUp: (host: string) => Promise<unknown>
  readonly readConfig: () => ResolverConfig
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
 * name server delays no binding. A name whose lookup fails stays vacant until a later pass.
 */
export function checkVacantNames(deps: EdgeBindingsDeps, resolver: HostResolver): Disposable {
  const { node, view, clock } = deps
  return followEdge('vacant-names', deps, async () => {
    const edge = servedEdgeOf(view())
    const names = edge ? vacantNamesOf(edge) : []
    // A node outside the edge may have other name servers.
    if (names.length === 0 || !servesEdge(view().catalog, node.self)) return []

    // One at a time, because a lookup holds a thread of the pool that also writes the Raft log.
    const hasAddress = new Map<string, boolean>()
    for (const name of names) {
      const result = await checkName(name, resolver, clock)
      if (result !== null) hasAddress.set(name, result)
    }
    return vacancyChangesOf(view(), hasAddress)
  })
}

/**
 * Returns whether a name has an address, or null if that is not known. It has none only if
 * the DNS says so for each search domain, and for the name itself unless systemd-resolved refuses to ask.
 */
async function checkName(
  name: string,
  { lookUp, readConfig }: HostResolver,
  clock: Clock,
): Promise<boolean | null> {
  const { searchDomains, isSystemdStub } = readConfig()
  const ask = (host: string): Promise<boolean | null> =>
    lookUp(host).then(
      () => true,
      (error: unknown) => ((error as NodeJS.ErrnoException).code === 'ENOTFOUND' ? false : null),
    )

  const startedAtMs = clock.monotonicMs()
  const result = await ask(name)
  if (result === true) return true
  const isQuick = clock.monotonicMs() - startedAtMs < minLookupTimeoutMs
  const isRefused = isQuick && isSystemdStub && !name.includes('.')
  if (result === null && !isRefused) return null

  // The one error of the first lookup may hide the failure of a search domain.
  for (const domain of searchDomains) {
    const inDomain = await ask(`${name}.${domain}.`)
    if (inDomain !== false) return inDomain
  }
  return false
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
