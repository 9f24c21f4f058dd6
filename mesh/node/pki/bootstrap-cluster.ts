import { randomBytes } from 'node:crypto'
import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import { generateId, nodeId } from '../../base/ids.ts'
import type { Random } from '../../base/random.ts'
import type { ClusterSecrets, JoiningNode, MeshPolicy } from '../../catalog/policy.ts'
import type { Change } from '../../catalog/types.ts'
import { createRootCa, issueCertificate } from '../../identity/certificate-authority.ts'
import {
  createCertificateRequest,
  verifyCertificateRequest,
} from '../../identity/certificate-request.ts'
import { generateJoinSecret } from '../../identity/join-token.ts'
import { generateNodeKeys, generateUnlockKey } from '../../identity/keys.ts'
import { keyDigest } from '../../identity/pem.ts'
import { raftIdOf } from '../consensus/raft-incarnation.ts'
import type { MeshNodeOptions } from '../mesh-node-options.ts'
import type { NodeState } from '../node-state.ts'

export interface Founding {
  readonly state: NodeState
  /** The first transaction of the cluster's log. */
  readonly changes: readonly Change[]
}

/** A new cluster with this node as its only member: authority, secrets, keys, identity. */
export async function foundCluster(
  { facts, autolock = false }: Pick<MeshNodeOptions, 'facts' | 'autolock'>,
  deps: { readonly policy: MeshPolicy; readonly clock: Clock; readonly random: Random },
): Promise<Founding> {
  const nowMs = deps.clock.nowMs()
  const clusterId = generateId(deps.random)
  const node = nodeId(generateId(deps.random))
  const keys = await generateNodeKeys()
  const ca = createRootCa(clusterId, nowMs)
  const proven = verifyCertificateRequest(createCertificateRequest(keys))
  assert('peerId' in proven, 'keys prove themselves')
  const subject = { node, clusterId, role: 'manager', ...proven } as const
  const authority: ClusterSecrets = {
    clusterId,
    ...ca,
    joinSecrets: { manager: generateJoinSecret(), worker: generateJoinSecret() },
    gossipKeys: [randomBytes(32).toString('base64')],
    ...(autolock && { unlockKey: generateUnlockKey() }),
  }
  const identity = {
    nodeId: node,
    clusterId,
    role: 'manager' as const,
    peerId: keys.peerId,
    certificatePem: issueCertificate(ca, subject, nowMs),
    tlsKeyPem: keys.tlsKeyPem,
    caCertificatesPem: [ca.caCertificatePem],
    libp2pPrivateKey: keys.libp2pPrivateKey,
  }
  const founder: JoiningNode = {
    ...facts,
    node,
    role: 'manager',
    peerId: keys.peerId,
    keyDigest: keyDigest(proven.publicKey),
    raftId: raftIdOf(node),
  }
  return {
    state: { identity, acquaintance: { gossipKeys: authority.gossipKeys, members: [] } },
    changes: deps.policy.bootstrap(authority, founder, nowMs),
  }
}
