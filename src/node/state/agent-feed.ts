// Supplies this node's agent with its assigned tasks and its certificate.

import { sleep, type Clock } from '#mesh/base/clock.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { StoredObject } from '#mesh/catalog/types.ts'
import { caDigest } from '#mesh/identity/join-token.ts'
import { keyDigest, validityOf } from '#mesh/identity/pem.ts'
import { issuerOfNode, type NodeIdentity } from '#mesh/identity/node-identity.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { Agent } from '../agent/agent.ts'
import type { TlsDigests } from '#model/docker.ts'
import { tasksByNode } from '#model/task.ts'
import { coalesce, type ClusterStore } from './cluster-store.ts'

export interface AgentFeedDeps {
  readonly node: Pick<MeshNode, 'self' | 'role' | 'barrier' | 'isCurrent'>
  readonly store: ClusterStore
  readonly clock: Clock
  /** Aborts the wait for a current catalog, which never ends without a quorum. */
  readonly signal?: AbortSignal
}

/** Minimum time between two updates of the agent. */
const coalesceMs = 10
const barrierRetryMs = 500
/**
 * How long to wait for a current catalog before the agent resumes the tasks known from disk. A
 * reachable manager has responded by then.
 */
const managerTimeoutMs = 4000

/**
 * Passes this node's tasks to the agent once the catalog is current, and again after each change of it.
 *
 * A catalog that was only read from disk must not be used for that: the containers of newer tasks
 * would look orphaned and be removed. If no manager responds in time, the agent only resumes the
 * tasks that were known before the restart.
 */
export async function feedAgent(agent: Agent, deps: AgentFeedDeps): Promise<void> {
  const { node, store, clock, signal } = deps
  const assignedTasks = (): readonly StoredObject[] =>
    store.view.catalog.lookup(tasksByNode, node.self)
  const cancel = clock.after(managerTimeoutMs, () => agent.resume(assignedTasks()))
  await waitForCurrentCatalog(deps)
  cancel()
  if (signal?.aborted === true) return
  const update = coalesce(clock, coalesceMs, () => agent.update(assignedTasks()))
  // The agent reads only the catalog, and most changes of the store are those of gossip.
  let { revision } = store.view.catalog
  store.onChange(() => {
    if (revision === store.view.catalog.revision) return
    revision = store.view.catalog.revision
    update()
  })
  update()
}

async function waitForCurrentCatalog({ node, store, clock, signal }: AgentFeedDeps): Promise<void> {
  while (signal?.aborted !== true) {
    try {
      if (node.role === 'manager') await node.barrier()
      if (node.isCurrent && store.view.catalog.index > 0) return
    } catch (error) {
      if (!(error instanceof MeshError)) throw error
    }
    await sleep(clock, barrierRetryMs)
  }
}

/** Passes the issuer and the validity of this node's certificate to the agent, now and after every renewal. */
export function feedCertificate(
  agent: Agent,
  node: Pick<MeshNode, 'identity' | 'onIdentity'>,
): void {
  const feed = (identity: NodeIdentity): void =>
    agent.status.setCertificate(tlsDigestsOf(identity), validityOf(identity.certificatePem))
  feed(node.identity)
  node.onIdentity(feed)
}

function tlsDigestsOf(identity: NodeIdentity): TlsDigests {
  const issuer = issuerOfNode(identity)
  return {
    TrustRoots: identity.caCertificatesPem.map(caDigest),
    CertIssuer: issuer === null ? '' : keyDigest(issuer.publicKey),
  }
}
