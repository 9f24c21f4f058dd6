import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { moveTimeoutMs, recordHolder } from '#model/addresses/history.ts'
import { typedBody } from '#model/catalog-object.ts'
import { addressKind, addressObject } from '#model/cluster/floating-address.ts'
import type { ClusterView } from '#model/observed.ts'
import { whileLeader, type WhileLeaderDeps } from './while-leader.ts'

interface AddressHistoryDeps extends WhileLeaderDeps {
  readonly node: WhileLeaderDeps['node'] & Pick<MeshNode, 'propose'>
  readonly view: () => ClusterView
  readonly watchView: (listener: () => void) => () => void
}

/**
 * When the controller of the addresses' history runs. The minimum interval bounds the writes that a
 * node can cause by claiming and releasing an address.
 */
const spec = { name: 'addresses', kinds: [addressKind], resyncMs: 300_000, minIntervalMs: 500 }

/** While this node leads, it writes each new holder of a floating address to the catalog, and ends moves. */
export function recordHolders(deps: AddressHistoryDeps): Disposable {
  const { node, view, clock } = deps
  const stored = () => view().catalog.list(addressKind)
  return whileLeader(spec, deps, ({ controller, scope }) => {
    let cancelExpiry: (() => void) | undefined
    scope.defer(() => cancelExpiry?.())
    scope.defer(deps.watchView(() => void (stored().length > 0 && controller.run())))
    return {
      async pass() {
        const addresses = stored().map((it) => ({ ...it, body: typedBody(addressKind, it) }))
        cancelExpiry?.()
        if (addresses.some(({ body }) => body.Move !== undefined)) {
          cancelExpiry = clock.after(moveTimeoutMs / 10, () => void controller.run())
        }
        const changes = addresses.flatMap(({ body, version }): Change[] => {
          const next = recordHolder(view(), body, clock.nowMs())
          return next ? [{ kind: 'update', object: addressObject(next), ifVersion: version }] : []
        })
        if (changes.length === 0) return
        const result = await node.propose(changes)
        if (result.kind === 'refused') throw new MeshError({ code: result.refusal.code })
      },
    }
  })
}
