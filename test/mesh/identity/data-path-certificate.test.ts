import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createRootCa, crossSign } from '#mesh/identity/certificate-authority.ts'
import {
  delegateDataPath,
  nodeChainOf,
  verifyDataPathPeer,
} from '#mesh/identity/data-path-certificate.ts'
import { readChain, splitCertificates } from '#mesh/identity/pem.ts'
import { trustOf } from '#mesh/identity/tls-options.ts'
import { verifyPeer, type PeerTrust } from '#mesh/identity/verify-peer.ts'
import { TestCluster } from './test-cluster.ts'

const cluster = new TestCluster()
const node = await cluster.member()
const other = await cluster.member()
const nowMs = Date.now()
const delegated = delegateDataPath(node, nowMs)
const [ownPem = ''] = splitCertificates(delegated.certificatePem)

/** Returns the node that a chain identifies, or why it is refused. */
function identify(
  chainPem: string,
  trust: Partial<PeerTrust> = {},
  verify = verifyDataPathPeer,
): string {
  const [first, ...chain] = readChain(chainPem) ?? []
  const peer = verify(first?.raw, { ...trustOf(node, nowMs), ...trust }, chain)
  return 'refused' in peer ? peer.refused : peer.nodeId
}

const foreign = 'not issued by the CA of this cluster'

test('only the data path accepts a delegated certificate', () => {
  assert.notEqual(delegated.tlsKeyPem, node.tlsKeyPem)
  assert.equal(identify(delegated.certificatePem), node.nodeId)
  assert.equal(identify(delegated.certificatePem, {}, verifyPeer), foreign)
  assert.equal(identify(node.certificatePem), node.nodeId)
})

test('it ends with the leaf for which it was issued', () => {
  assert.match(identify(delegated.certificatePem, { nowMs: nowMs + 91 * 86_400_000 }), /expired/)
  const renewed = { ...node, certificatePem: cluster.renew(node) }
  assert.equal(identify(ownPem + renewed.certificatePem), foreign)
  assert.equal(identify(delegateDataPath(renewed, nowMs).certificatePem), node.nodeId)
})

test('neither another node nor a delegated key can issue one', () => {
  assert.equal(identify(ownPem + other.certificatePem), foreign)
  for (const { tlsKeyPem } of [other, delegated]) {
    const forged = delegateDataPath({ ...node, tlsKeyPem }, nowMs)
    assert.match(identify(forged.certificatePem), /not signed by its node/)
  }
  const again = delegateDataPath({ ...node, ...delegated }, nowMs)
  assert.equal(identify(again.certificatePem), foreign)
})

test('it follows a rotation of the CA', () => {
  const previous = createRootCa(cluster.clusterId, nowMs, 'previous')
  const trust = { caCertificatesPem: [previous.caCertificatePem] }
  assert.equal(identify(delegated.certificatePem, trust), foreign)
  const certificatePem =
    node.certificatePem + crossSign(previous, cluster.ca.caCertificatePem, nowMs)
  const crossSigned = delegateDataPath({ ...node, certificatePem }, nowMs)
  assert.equal(identify(crossSigned.certificatePem, trust), node.nodeId)
  assert.equal(nodeChainOf(crossSigned.certificatePem), certificatePem)
})
