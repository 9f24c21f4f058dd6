import { backoffMs } from '#mesh/base/backoff.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { newObject } from '#model/catalog-object.ts'
import { withSameSpec } from '#model/cluster/spec-version.ts'
import { pathOf } from '#model/diagnosis/paths.ts'
import { nodeById, nodeClaims, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'

/** What `clearOutboundOnlyMarks` needs of the daemon. */
export interface OutboundOnlyMarksDeps extends DriverDeps {
  readonly node: Pick<MeshNode, 'self' | 'leader' | 'watchLeader' | 'propose'>
  readonly view: () => ClusterView
  readonly watchView: (listener: () => void) => () => void
  /** Resolves with why a TCP connection to `host:port` fails, or with null. */
  readonly probeTcp: (address: string) => Promise<string | null>
}

/**
 * Wait before the first probe of an outbound-only worker's ports. Longer than the nodes take to
 * report a detour, so that the absence of a report is evidence.
 */
const initialWaitMs = 10_000
const maxWaitMs = 3_600_000

/**
 * While this node leads, it clears the mark of an outbound-only worker whose ports have been opened. It
 * probes only a worker to which the managers have a direct tunnel, so one behind NAT costs nothing.
 */
export function clearOutboundOnlyMarks(deps: OutboundOnlyMarksDeps): Disposable {
  const { node, view, clock, log } = deps
  const waiting = new Map<NodeId, () => void>()

  function update(): void {
    const direct = node.leader().isSelf ? findDirectlyReached(view(), node.self) : []
    for (const [id, cancel] of waiting) {
      if (direct.includes(id)) continue
      cancel()
      waiting.delete(id)
    }
    for (const id of direct) if (!waiting.has(id)) schedule(id, 0)
  }

  function schedule(id: NodeId, failures: number): void {
    const cancel = clock.after(backoffMs(failures, initialWaitMs, maxWaitMs), () => {
      const isWanted = (): boolean => waiting.get(id) === cancel
      void clearIfOpen(id, isWanted)
        .catch((err: unknown) => log.warn({ err, node: id }, 'cannot clear the mark outbound only'))
        .then(() => isWanted() && schedule(id, failures + 1))
    })
    waiting.set(id, cancel)
  }

  async function clearIfOpen(id: NodeId, isWanted: () => boolean): Promise<void> {
    const mesh = nodeById(view().catalog, id)?.mesh
    if (mesh === undefined) return
    const reasons = await Promise.all([mesh.ControlAddress, mesh.GossipAddress].map(deps.probeTcp))
    const marked = nodeById(view().catalog, id)
    if (marked === undefined || !isWanted() || reasons.some((reason) => reason !== null)) return
    const { OutboundOnly: _mark, ...Mesh } = marked.mesh
    const body = withSameSpec(marked, { ...marked.body, Mesh })
    const object = newObject('node', id, body, nodeClaims(body))
    const result = await node.propose([{ kind: 'update', object, ifVersion: marked.version }])
    if (result.kind !== 'refused') {
      log.info({ node: id, name: marked.name }, 'the node is no longer outbound only')
    }
  }

  const scope = new DisposableStack()
  scope.defer(() => {
    for (const cancel of waiting.values()) cancel()
    waiting.clear()
  })
  scope.defer(deps.watchView(update))
  scope.defer(node.watchLeader(update))
  return scope
}

/**
 * Lists the outbound-only nodes to which the managers have a direct tunnel. A private address may
 * belong to another machine. Only a direct tunnel shows that it is the worker's.
 */
function findDirectlyReached(view: ClusterView, self: NodeId): NodeId[] {
  const nodes = nodesOf(view.catalog)
  const isDirect = (to: NodeId): boolean =>
    view.observed.dataPath.get(to) === true &&
    pathOf(view, self, to)?.kind === 'direct' &&
    nodes.every(
      ({ id, role }) => role !== 'manager' || (pathOf(view, id, to)?.kind ?? 'direct') === 'direct',
    )
  return nodes.filter(({ id, mesh }) => mesh.OutboundOnly && isDirect(id)).map(({ id }) => id)
}
