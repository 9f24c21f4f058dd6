import { generateId, nodeId, type NodeId, type NodeRole } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import {
  createRootCa,
  issueCertificate,
  type SigningCa,
} from '#mesh/identity/certificate-authority.ts'
import {
  verifyCertificateRequest,
  createCertificateRequest,
} from '#mesh/identity/certificate-request.ts'
import type { GeneratedKeyType } from '#mesh/identity/key-types.ts'
import { generateNodeKeys } from '#mesh/identity/keys.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'

/**
 * A root CA that issues member identities. Equal seeds give the same cluster id but different CA
 * keys.
 */
export class TestCluster {
  readonly clusterId: string
  readonly ca: SigningCa
  readonly #random: SeededRandom
  readonly #keyType: GeneratedKeyType | undefined

  /** @param keyType - The type of the CA's and the members' keys. By default, that of a new cluster. */
  constructor(seed = 1, nowMs = Date.now(), keyType?: GeneratedKeyType) {
    this.#keyType = keyType
    this.#random = new SeededRandom(seed)
    this.clusterId = generateId(this.#random)
    this.ca = createRootCa(this.clusterId, nowMs, undefined, keyType)
  }

  generateNodeId(): NodeId {
    return nodeId(generateId(this.#random))
  }

  async member(
    options: { role?: NodeRole; node?: NodeId; nowMs?: number } = {},
  ): Promise<NodeIdentity> {
    const { peerId, tlsKeyPem, libp2pPrivateKey } = await generateNodeKeys(this.#keyType)
    const identity = {
      nodeId: options.node ?? this.generateNodeId(),
      clusterId: this.clusterId,
      role: options.role ?? 'manager',
      peerId,
      tlsKeyPem,
      caCertificatesPem: [this.ca.caCertificatePem],
      libp2pPrivateKey,
    }
    return { ...identity, certificatePem: this.renew(identity, options.nowMs) }
  }

  /** Issues a new certificate for the member's keys. */
  renew(member: Omit<NodeIdentity, 'certificatePem'>, nowMs = Date.now()): string {
    const keys = verifyCertificateRequest(createCertificateRequest(member))
    if ('refused' in keys) throw new Error(keys.refused)
    const { nodeId, clusterId, role } = member
    return issueCertificate(this.ca, { node: nodeId, clusterId, role, ...keys }, nowMs)
  }
}
