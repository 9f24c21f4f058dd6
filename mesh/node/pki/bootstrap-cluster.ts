import { randomBytes } from 'node:crypto'
import { assert } from '../../base/assert.ts'
import { generateId, nodeId } from '../../base/ids.ts'
import type { ClusterSecrets, InitialRoot, JoiningNode } from '../../catalog/policy.ts'
import type { Change } from '../../catalog/types.ts'
import { createRootCa } from '../../identity/certificate-authority.ts'
import {
  createCertificateRequest,
  verifyCertificateRequest,
} from '../../identity/certificate-request.ts'
import { signNodeCertificate } from '../../identity/external-ca.ts'
import { generateJoinSecret } from '../../identity/join-token.ts'
import { nodeKeyTypeUnder } from '../../identity/key-types.ts'
import { generateNodeKeys, generateUnlockKey } from '../../identity/keys.ts'
import { keyDigest } from '../../identity/pem.ts'
import { raftIdOf } from '../consensus/raft-incarnation.ts'
import type { MeshNodeDeps, MeshNodeOptions } from '../mesh-node-options.ts'
import type { NodeState } from '../node-state.ts'

/** A new cluster that has not been saved yet. */
export interface BootstrapResult {
  readonly state: NodeState
  /** The first transaction of the cluster's log. */
  readonly changes: readonly Change[]
}

/**
 * Creates a cluster with this node as its only manager: the root CA, join secrets, gossip key and
 * node identity. It writes nothing to disk.
 *
 * @throws MeshError `ca/unavailable` if an external CA does not sign the node's certificate.
 */
export async function bootstrapCluster(
  {
    registration,
    autolock = false,
    root,
  }: Pick<MeshNodeOptions, 'registration' | 'autolock' | 'root'>,
  deps: Pick<MeshNodeDeps, 'policy' | 'clock' | 'random'>,
): Promise<BootstrapResult> {
  const nowMs = deps.clock.nowMs()
  const clusterId = generateId(deps.random)
  const node = nodeId(generateId(deps.random))
  const ca = root ?? generateRoot(clusterId, nowMs)
  const keys = await generateNodeKeys(nodeKeyTypeUnder([ca.rootPem]))
  const chainPem = ca.signerPem === ca.rootPem ? [] : [ca.signerPem]
  const issuer = { ...ca, chainPem, trustedPem: [ca.rootPem] }

  const verified = verifyCertificateRequest(createCertificateRequest(keys))
  assert('peerId' in verified, 'a freshly created CSR is valid')
  const subject = { node, clusterId, role: 'manager', ...verified } as const
  const clusterCa: ClusterSecrets = {
    clusterId,
    caCertificatePem: ca.rootPem,
    caKeyPem: ca.caKeyPem,
    joinSecrets: { manager: generateJoinSecret(), worker: generateJoinSecret() },
    gossipKeys: [randomBytes(32).toString('base64')],
    ...(autolock && { unlockKey: generateUnlockKey() }),
  }

  const identity = {
    ...keys,
    nodeId: node,
    clusterId,
    role: 'manager' as const,
    certificatePem: await signNodeCertificate(issuer, subject, deps),
    caCertificatesPem: [ca.rootPem],
  }
  const firstNode: JoiningNode = {
    ...registration,
    node,
    role: 'manager',
    peerId: keys.peerId,
    keyDigest: keyDigest(verified.publicKey),
    keyType: verified.keyType,
    raftId: raftIdOf(node),
  }

  return {
    state: { identity, knownPeers: { gossipKeys: clusterCa.gossipKeys, members: [] } },
    changes: deps.policy.bootstrap(clusterCa, firstNode, nowMs),
  }
}

function generateRoot(clusterId: string, nowMs: number): InitialRoot {
  const { caCertificatePem, caKeyPem } = createRootCa(clusterId, nowMs)
  return { rootPem: caCertificatePem, signerPem: caCertificatePem, caKeyPem, servers: [] }
}
