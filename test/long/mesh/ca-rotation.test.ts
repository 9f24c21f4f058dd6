import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { generateId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { caDigest, formatJoinToken } from '#mesh/identity/join-token.ts'
import { isIssuedWith, type NodeIdentity } from '#mesh/identity/node-identity.ts'
import { beginRotation } from '#model/cluster/ca-rotation.ts'
import type { Cluster } from '#model/docker.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { prepareNextRoot } from '#api/cluster/ca.ts'
import { systemRandom } from '#platform/runtime/system-random.ts'
import { waitFor } from '#test/support/eventually.ts'
import { RealNodes, type RealNode } from '#test/mesh/node/real-nodes.ts'

async function rotate({ node, view }: RealNode): Promise<void> {
  const stored = view.list('cluster')[0]
  assert.ok(stored !== undefined)
  const rotation = { id: generateId(systemRandom), nowMs: Date.now() }
  const next = prepareNextRoot(null, view, rotation)
  assert.ok('rootPem' in next)
  const body = beginRotation(stored.body as unknown as Cluster, next, rotation.nowMs)
  const { kind, id, claims } = stored
  const object = { kind, id, claims, body: body as unknown as Json }
  const result = await node.propose([{ kind: 'update', object, ifVersion: stored.version }])
  assert.equal(result.kind, 'applied')
}

const rootsOf = ({ node }: RealNode): readonly string[] => node.identity.caCertificatesPem

test('a node that was down during five CA rotations rejoins by itself', async () => {
  await using nodes = new RealNodes()
  const manager = await nodes.bootstrap()
  const worker = await nodes.join(2, 'worker')
  const away = await nodes.join(3, 'worker')
  const all = [manager, worker]
  const [first = ''] = rootsOf(manager)
  const secret = meshPolicy.clusterCa(manager.view)?.joinSecrets.worker ?? ''
  const token = formatJoinToken({ caDigest: caDigest(first), secret })
  const oldJoin = { token, host: nodes.hostOf(1), port: 2377, timeoutMs: 10_000 }
  await waitFor('the worker has the catalog', () => worker.view.list('node').length === 3)
  await away.stop()

  const seen = new Set<string>()
  for (const { node } of all) {
    node.onIdentity((identity) => seen.add(rootsAndIssuer(identity, first)))
  }
  // More rotations than cross certificates are kept for.
  for (const round of [1, 2, 3, 4, 5]) {
    const before = rootsOf(manager)[0] ?? ''
    await rotate(manager)
    await waitFor(`both roots are trusted, round ${round}`, () =>
      all.every((each) => rootsOf(each).length === 2),
    )
    // Skips the time that a rotation waits for a node that is down.
    nodes.offsetMs += 20_000
    await waitFor(`the new CA issues certificates, round ${round}`, () => {
      const signer = meshPolicy.trustBundle(worker.view)?.signerPem ?? before
      return signer !== before && all.every(({ node }) => isIssuedWith(node.identity, signer))
    })
    nodes.offsetMs += 20_000
    await waitFor(`the old root is dropped, round ${round}`, () =>
      all.every((each) => rootsOf(each).length === 1 && rootsOf(each)[0] !== before),
    )
  }
  assert.deepEqual([...seen].slice(0, 3), [
    '2 roots, issued by the first',
    '2 roots, issued by another',
    '1 root, issued by another',
  ])
  const current = meshPolicy.clusterCa(manager.view)
  assert.ok(current !== null && current.joinSecrets.worker !== secret)
  assert.equal(JSON.stringify(worker.view.list('cluster')).includes('PRIVATE KEY'), false)

  const file = (): string => readFileSync(join(nodes.dir, '3', 'identity.json'), 'utf8')
  assert.ok(
    file().includes(JSON.stringify(first).slice(1, -1)),
    'node 3 still trusts the first root',
  )
  const returned = await nodes.start(3)
  await waitFor('node 3 has a certificate from the current CA', () =>
    isIssuedWith(returned.node.identity, current.signerPem),
  )
  await waitFor('node 3 has a current catalog', () => returned.node.isCurrent)
  assert.deepEqual(rootsOf(returned), [current.caCertificatePem])
  await assert.rejects(nodes.start(4, oldJoin), /join\/other-cluster/)
  await worker.stop()
  const again = await nodes.start(2, oldJoin)
  assert.equal(
    again.node.self,
    worker.node.self,
    'a member may keep an old token in its command line',
  )
  const fourth = await nodes.join(4, 'worker')
  await waitFor('a new node receives the catalog', () => fourth.node.isCurrent)
})

function rootsAndIssuer(identity: NodeIdentity, first: string): string {
  const { length } = identity.caCertificatesPem
  const issuer = isIssuedWith(identity, first) ? 'the first' : 'another'
  return `${length} root${length === 1 ? '' : 's'}, issued by ${issuer}`
}
