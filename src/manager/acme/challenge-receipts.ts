import { sleep } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { servesEdge } from '#model/cluster/edge-nodes.ts'
import { nodesOf } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import { challengesRecordKey } from '#wire/records.ts'

export interface ReceiptDeps extends DriverDeps {
  readonly node: Pick<MeshNode, 'watchRecords'>
  readonly view: () => ClusterView
}

const checkPeriodMs = 100
/**
 * Longest wait for the nodes to confirm a challenge. Bounded, because one node that hangs must not
 * stop all orders.
 */
const maxWaitMs = 30_000

/**
 * Waits until every live node of the edge gossips that its ingress serves the challenge with
 * `token`, because the CA may connect to any of them. After 30 s it logs the missing nodes and
 * returns.
 */
export async function waitForReceipts(
  { node, view, clock, log }: ReceiptDeps,
  token: string,
  signal: AbortSignal,
): Promise<void> {
  const confirmed = new Set<NodeId>()
  const stop = node.watchRecords((records) => {
    for (const { node: writer, key, value } of records) {
      if (key !== challengesRecordKey) continue
      if (Array.isArray(value) && value.includes(token)) confirmed.add(writer)
      else confirmed.delete(writer)
    }
  })

  const findMissing = (): string[] => {
    const { catalog, observed } = view()
    const live = nodesOf(catalog).filter(
      ({ id }) => servesEdge(catalog, id) && isPresent(presenceOf(observed, id)),
    )
    return live.filter(({ id }) => !confirmed.has(id)).map(({ name }) => name)
  }

  try {
    for (let waitedMs = 0; waitedMs < maxWaitMs; waitedMs += checkPeriodMs) {
      if (signal.aborted || findMissing().length === 0) return
      await sleep(clock, checkPeriodMs, signal)
    }
    log.warn({ nodes: findMissing() }, 'validating a challenge that some nodes have not confirmed')
  } finally {
    stop()
  }
}
