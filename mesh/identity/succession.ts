// Signs and verifies the statement that a cluster has taken over from a lost one. Only the lost
// cluster's managers and its backups have the key.
import { createPrivateKey } from 'node:crypto'
import { orNull } from '../base/mesh-error.ts'
import type { Succession } from '../wire/succession-message.ts'
import { isSignedBy, signWith } from './key-types.ts'
import type { NodeIdentity } from './node-identity.ts'
import { readChain } from './pem.ts'

type SuccessionFacts = Omit<Succession, 'signature'>

/** The signed bytes. They are JSON, so they can never pass for the DER of a certificate. */
const bytesOf = ({ formerClusterId, clusterId, manager }: SuccessionFacts): Buffer =>
  Buffer.from(JSON.stringify(['meshd succession', formerClusterId, clusterId, manager]))

/** Signs a statement with the key of the former cluster's CA. */
export function signSuccession(facts: SuccessionFacts, caKeyPem: string): Succession {
  const signature = signWith(createPrivateKey(caKeyPem), bytesOf(facts))
  return { ...facts, signature: Buffer.from(signature).toString('base64') }
}

/** Whether a statement is about this node's cluster, and a root or an intermediate of this node has signed it. */
export function supersedes(
  statement: Succession,
  identity: Pick<NodeIdentity, 'clusterId' | 'certificatePem' | 'caCertificatesPem'>,
): boolean {
  if (statement.formerClusterId !== identity.clusterId) return false
  const signature = Buffer.from(statement.signature, 'base64')
  const chain = readChain([identity.certificatePem, ...identity.caCertificatesPem].join('')) ?? []
  return chain.some(
    ({ ca, publicKey }) => ca && orNull(() => isSignedBy(publicKey, bytesOf(statement), signature)),
  )
}
