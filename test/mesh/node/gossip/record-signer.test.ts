import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createRecordSigner } from '../../../../mesh/node/gossip/record-signer.ts'
import { TestCluster } from '../../identity/test-cluster.ts'

test('what a node signs counts as the word of that node alone', async () => {
  const cluster = new TestCluster()
  const [one, other] = [await cluster.member(), await cluster.member()]
  const members = [one, other].map(({ nodeId, peerId, role }) => ({ node: nodeId, peerId, role }))
  const trust = createRecordSigner(one, { members })
  const said = Buffer.from('[1]')
  const signature = trust.sign(said)
  assert.ok(trust.isSignedBy(one.nodeId, said, signature))
  assert.ok(!trust.isSignedBy(other.nodeId, said, signature))
  assert.ok(!trust.isSignedBy(one.nodeId, Buffer.from('[2]'), signature))
  assert.ok(!trust.isSignedBy(one.nodeId, said, new Uint8Array(3)))
  assert.ok(!createRecordSigner(one, { members: [] }).isSignedBy(one.nodeId, said, signature))
})
