import assert from 'node:assert/strict'
import { X509Certificate, type KeyObject } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { suite, test } from 'node:test'
import { issueChain } from '../../../mesh/identity/certificate-authority.ts'
import { saveIdentity } from '../../../mesh/node/node-state.ts'
import { FsDisk } from '../../../mesh/storage/fs-disk.ts'
import { meshPolicy } from '../../../src/model/cluster/mesh-policy.ts'
import { RealNodes, type RealNode } from '../../mesh/node/real-nodes.ts'
import { waitUntil } from '../../support/daemon.ts'

const dayMs = 24 * 3600 * 1000

const createService = ({ node }: RealNode, id: string) =>
  node.propose([{ kind: 'create', object: { kind: 'service', id, claims: [], body: bodyOf } }])

const spkiOf = (key: KeyObject): Uint8Array => key.export({ type: 'spki', format: 'der' })

const bodyOf = { Spec: { Name: 'web', TaskTemplate: {} }, Endpoint: {}, SpecVersion: { Index: 1 } }

const has = ({ view }: RealNode, id: string): boolean => view.get('service', id) !== undefined

const serial = ({ node }: RealNode): string =>
  new X509Certificate(node.identity.certificatePem).serialNumber

function walFiles(nodes: RealNodes, number: number): string[] {
  try {
    return readdirSync(join(nodes.dir, String(number), 'raft/wal'))
  } catch {
    return []
  }
}

// They mostly wait.
suite('a node becomes what its cluster says', { concurrency: 2 }, () => {
  test('workers are promoted, managers demoted and promoted again, and the leader too', async () => {
    await using nodes = new RealNodes()
    const first = await nodes.found()
    const second = await nodes.join(2, 'worker')
    const third = await nodes.join(3, 'worker')
    await createService(first, 'before')
    await waitUntil('the workers know of it', 5000, () => has(second, 'before'))
    const seen: number[] = []
    second.node.watchCatalog(() => seen.push(second.view.index))

    for (const { node } of [second, third]) await nodes.setRole(node.self, 'manager')
    for (const { node } of [second, third]) {
      await waitUntil('it is a manager', 10_000, () => node.role === 'manager')
      assert.equal(node.identity.role, 'manager')
    }
    assert.deepEqual(
      seen,
      seen.toSorted((left, right) => left - right),
      'it never went back in time',
    )
    assert.equal((await createService(second, 'through a promoted one')).kind, 'applied')
    const votes = () =>
      [first, second, third].every(({ node }) => first.node.isRaftMember(node.self))
    await waitUntil('all three are in Raft', 5000, votes)

    await nodes.setRole(first.node.self, 'worker')
    await waitUntil('the leader became a worker', 15_000, () => first.node.role === 'worker')
    await waitUntil('another leads', 5000, () =>
      [second, third].some(({ node }) => node.leader().isSelf),
    )
    assert.equal(second.node.isRaftMember(first.node.self), false)
    assert.equal(first.node.identity.role, 'worker')
    // It is a worker before the last of that is gone.
    await waitUntil('nothing of the log stays', 5000, () => walFiles(nodes, 1).length === 0)
    assert.equal(has(first, 'before'), true, 'it goes on from what it knew')
    await assert.rejects(first.node.propose([]), /raft\/not-a-manager/)
    await createService(second, 'while it was a worker')
    await waitUntil('it is fed', 5000, () => has(first, 'while it was a worker'))

    await nodes.setRole(first.node.self, 'manager')
    await waitUntil('it is a manager again', 15_000, () => first.node.role === 'manager')
    assert.equal((await createService(first, 'after')).kind, 'applied')
    await waitUntil('all have it', 5000, () =>
      [first, second, third].every((node) => has(node, 'after')),
    )

    await first.stop()
    const again = await nodes.start(1)
    await waitUntil('a restart resumes its new life', 5000, () => has(again, 'after'))
    await createService(second, 'after its restart')
    await waitUntil('and follows', 5000, () => has(again, 'after its restart'))
    assert.equal(again.node.role, 'manager')
  })

  test('a manager that was demoted while it was away learns it when it comes back', async () => {
    await using nodes = new RealNodes()
    await nodes.found()
    for (const number of [2, 3]) await nodes.join(number, 'manager')
    const third = nodes.get(3)
    const { self } = third.node
    await waitUntil('it is in Raft', 5000, () => nodes.get(1).node.isRaftMember(self))
    await waitUntil('it has a table', 5000, () => third.view.index > 0)
    await third.stop()
    await nodes.setRole(self, 'worker')
    await waitUntil('Raft let it go', 10_000, () => !nodes.get(1).node.isRaftMember(self))
    const back = await nodes.start(3)
    assert.equal(back.node.role, 'manager')
    await waitUntil('it asked, and is a worker', 20_000, () => back.node.role === 'worker')
    await createService(nodes.get(1), 'web')
    await waitUntil('it is fed', 10_000, () => has(back, 'web'))
  })

  test('a node that was removed learns it, online or when it comes back', async () => {
    await using nodes = new RealNodes()
    await nodes.found()
    const online = await nodes.join(2, 'worker')
    const away = await nodes.join(3, 'worker')
    for (const { view } of [online, away]) {
      await waitUntil('it has a table', 5000, () => view.index > 0)
    }
    await away.stop()
    let told = 0
    void online.node.removed.then(() => told++)
    await nodes.removeNode(away.node.self)
    await nodes.removeNode(online.node.self)
    await waitUntil('it knows', 15_000, () => told === 1)
    const back = await nodes.start(3)
    void back.node.removed.then(() => told++)
    await waitUntil('this one too', 20_000, () => told === 2)
  })

  test('certificates are renewed in time, by every role, and stay on the disk', async () => {
    await using nodes = new RealNodes()
    // 83 % of 90 days: beyond any time that may be drawn for the renewal.
    nodes.offsetMs = -75 * dayMs
    await nodes.found()
    await nodes.join(2, 'manager')
    await nodes.join(3, 'worker')
    const all = [1, 2, 3].map((number) => nodes.get(number))
    for (const { view } of all) await waitUntil('it has a table', 5000, () => view.index > 0)
    const before = all.map(serial)
    nodes.offsetMs = 0
    for (const [at, each] of all.entries()) {
      await waitUntil(`node ${at + 1} has a new one`, 10_000, () => serial(each) !== before[at])
      const certificate = new X509Certificate(each.node.identity.certificatePem)
      assert.ok(certificate.validToDate.getTime() > Date.now() + 89 * dayMs)
    }
    for (const [at, each] of all.entries()) {
      const file = readFileSync(join(nodes.dir, String(at + 1), 'identity.json'), 'utf8')
      assert.equal(JSON.parse(file).certificatePem, each.node.identity.certificatePem)
    }
    await nodes.get(3).stop()
    await nodes.start(3)
    await createService(nodes.get(1), 'web')
    await waitUntil('members meet with the new ones', 10_000, () => has(nodes.get(3), 'web'))
  })

  test('a cluster that was off for longer than its certificates last comes back by itself', async () => {
    await using nodes = new RealNodes()
    const first = await nodes.found()
    for (const number of [2, 3]) await nodes.join(number, 'manager')
    await nodes.join(4, 'worker')
    const numbers = [1, 2, 3, 4]
    await waitUntil('all know all', 10_000, () =>
      numbers.every((number) => nodes.get(number).view.list('node').length === 4),
    )
    await waitUntil('all managers vote', 10_000, () =>
      [2, 3].every((number) => first.node.isRaftMember(nodes.get(number).node.self)),
    )
    const authority = meshPolicy.clusterCa(first.view)
    assert.ok(authority !== null)
    for (const number of numbers) {
      const { identity } = nodes.get(number).node
      await nodes.get(number).stop()
      const { publicKey } = new X509Certificate(identity.certificatePem)
      const subject = { ...identity, node: identity.nodeId, publicKey: spkiOf(publicKey) }
      const certificatePem = issueChain(authority, subject, Date.now() - 100 * dayMs)
      const disk = new FsDisk(join(nodes.dir, String(number)))
      await saveIdentity(disk, { ...identity, certificatePem })
    }
    const back = await Promise.all(numbers.map((number) => nodes.start(number)))
    await waitUntil('somebody leads', 30_000, () => back.some(({ node }) => node.leader().isSelf))
    await waitUntil('all follow', 30_000, () => back.every(({ node }) => node.isCurrent))
    for (const { node } of back) {
      const { validToDate } = new X509Certificate(node.identity.certificatePem)
      assert.ok(validToDate.getTime() > Date.now())
    }
  })

  test('who was away while every manager it knew was replaced finds the new ones', async () => {
    await using nodes = new RealNodes()
    const first = await nodes.found()
    const second = await nodes.join(2, 'manager')
    const awayManager = await nodes.join(3, 'manager')
    const awayWorker = await nodes.join(4, 'worker')
    await waitUntil('all know all', 10_000, () =>
      [first, second, awayManager, awayWorker].every(({ view }) => view.list('node').length === 4),
    )
    await awayManager.stop()
    await awayWorker.stop()

    for (const number of [5, 6]) {
      const { node } = await nodes.join(number, 'manager')
      await waitUntil('it is counted', 15_000, () => node.isCurrent && node.isRaftMember(node.self))
    }
    for (const old of [second, first]) {
      await nodes.setRole(old.node.self, 'worker')
      await waitUntil('it is a worker', 15_000, () => old.node.role === 'worker')
      await old.stop()
    }

    for (const number of [3, 4]) {
      const { node, view } = await nodes.start(number)
      await waitUntil(`node ${number} hears of all that happened`, 20_000, () => {
        return node.isCurrent && view.list('node').length === 6
      })
    }
    assert.ok([5, 6].some((number) => nodes.get(number).node.leader().isSelf))
    assert.equal(nodes.get(3).node.role, 'manager')
  })
})
