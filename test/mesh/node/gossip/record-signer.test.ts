import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createRecordSigner } from '#mesh/node/gossip/record-signer.ts'
import { TestCluster } from '../../identity/test-cluster.ts'

test('a signature is valid only for its signer and payload, and only for a member', async () => {
  const cluster = new TestCluster()
  const one = await cluster.member()
  const other = await cluster.member()
  const members = [one, other].map(({ nodeId, peerId, role }) => ({ node: nodeId, peerId, role }))
  const signer = createRecordSigner(one, { members })
  const payload = Buffer.from('[1]')
  const signature = signer.sign(payload)
  assert.ok(signer.isSignedBy(one.nodeId, payload, signature))
  assert.ok(!signer.isSignedBy(other.nodeId, payload, signature))
  assert.ok(!signer.isSignedBy(one.nodeId, Buffer.from('[2]'), signature))
  assert.ok(!signer.isSignedBy(one.nodeId, payload, new Uint8Array(3)))
  assert.ok(!createRecordSigner(one, { members: [] }).isSignedBy(one.nodeId, payload, signature))
})
