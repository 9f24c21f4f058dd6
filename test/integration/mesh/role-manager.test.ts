import assert from 'node:assert/strict'
import { X509Certificate, type KeyObject } from 'node:crypto'
import { mkdirSync, readdirSync, readFileSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { suite, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { issueChain } from '#mesh/identity/certificate-authority.ts'
import { saveIdentity } from '#mesh/node/node-state.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { RealNodes, type RealNode } from '#test/mesh/node/real-nodes.ts'
import { waitFor } from '#test/support/eventually.ts'

const dayMs = 24 * 3600 * 1000

const createService = ({ node }: RealNode, id: string) =>
  node.propose([{ kind: 'create', object: { kind: 'service', id, claims: [], body: serviceBody } }])

const spkiOf = (key: KeyObject): Uint8Array => key.export({ type: 'spki', format: 'der' })

const serviceBody = {
  Spec: { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'web' } } },
  Endpoint: {},
  SpecVersion: { Index: 1 },
}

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

// These tests mostly wait, so two run at once.
suite('a node follows its role in the catalog', { concurrency: 2 }, () => {
  test('promotes workers, demotes the leader, and promotes it again', async () => {
    await using nodes = new RealNodes()
    const first = await nodes.bootstrap()
    const second = await nodes.join(2, 'worker')
    const third = await nodes.join(3, 'worker')
    await createService(first, 'before')
    await waitFor('the worker has the service', () => has(second, 'before'))
    const seen: number[] = []
    second.node.watchCatalog(() => seen.push(second.view.index))

    for (const { node } of [second, third]) await nodes.setRole(node.self, 'manager')
    for (const { node } of [second, third]) {
      await waitFor('the node is a manager', () => node.role === 'manager')
      assert.equal(node.identity.role, 'manager')
    }
    assert.deepEqual(
      seen,
      seen.toSorted((left, right) => left - right),
      'the catalog index never decreased',
    )
    assert.equal((await createService(second, 'through a promoted one')).kind, 'applied')
    const votes = () =>
      [first, second, third].every(({ node }) => first.node.isRaftMember(node.self))
    await waitFor('all three are in Raft', votes)

    await nodes.setRole(first.node.self, 'worker')
    await waitFor('the leader became a worker', () => first.node.role === 'worker')
    await waitFor('another manager is the leader', () =>
      [second, third].some(({ node }) => node.leader().isSelf),
    )
    await waitFor('node 1 has left Raft', () => !second.node.isRaftMember(first.node.self))
    assert.equal(first.node.identity.role, 'worker')
    // The role changes before the log is deleted.
    await waitFor('the Raft log is deleted', () => walFiles(nodes, 1).length === 0)
    assert.equal(has(first, 'before'), true, 'the catalog survives the demotion')
    await assert.rejects(first.node.propose([]), /raft\/not-a-manager/)
    await createService(second, 'while it was a worker')
    await waitFor('the worker receives the change', () => has(first, 'while it was a worker'))

    await nodes.setRole(first.node.self, 'manager')
    await waitFor('node 1 is a manager again', () => first.node.role === 'manager')
    assert.equal((await createService(first, 'after')).kind, 'applied')
    await waitFor('all nodes have the service', () =>
      [first, second, third].every((node) => has(node, 'after')),
    )

    await first.stop()
    const again = await nodes.start(1)
    await waitFor('the restarted node has its new log', () => has(again, 'after'))
    await createService(second, 'after its restart')
    await waitFor('the restarted node receives changes', () => has(again, 'after its restart'))
    assert.equal(again.node.role, 'manager')
  })

  test('a manager that is demoted and promoted at once keeps its old vote while Raft needs it', async () => {
    await using nodes = new RealNodes()
    const first = await nodes.bootstrap()
    const second = await nodes.join(2, 'manager')
    await (await nodes.join(3, 'manager')).stop()
    const { node } = first
    const handleRenewal = node.handleRenewal.bind(node)
    const replies: string[] = []
    node.handleRenewal = async (request) => {
      const reply = await handleRenewal(request)
      replies.push(reply.kind)
      return reply
    }
    // Raft notices within two election timeouts that node 3 is gone.
    await sleep(2000)

    await nodes.setRole(second.node.self, 'worker')
    await nodes.setRole(second.node.self, 'manager')
    await waitFor('node 2 asks for its new Raft id', () => replies.length > 0)
    assert.equal(replies[0], 'wait')
    assert.equal((await createService(first, 'with the old id')).kind, 'applied')

    const before = serial(second)
    const third = await nodes.start(3)
    await waitFor('node 2 votes with its new id', () => {
      return serial(second) !== before && second.node.voters()?.includes(second.node.self) === true
    })
    await third.stop()
    assert.equal((await createService(second, 'with the new id')).kind, 'applied')
  })

  test('a promotion that failed to create the Raft log is tried again', async () => {
    await using nodes = new RealNodes()
    await nodes.bootstrap()
    const { node } = await nodes.join(2, 'worker')
    const obstacle = join(nodes.dir, '2/raft/wal', walFiles(nodes, 1)[0] ?? '')
    mkdirSync(obstacle, { recursive: true })
    const certificates = new Set<string>()
    node.onIdentity(({ certificatePem }) => certificates.add(certificatePem))
    await nodes.setRole(node.self, 'manager')
    await waitFor('the node has tried twice', () => certificates.size >= 2)
    assert.equal(node.role, 'worker')
    rmdirSync(obstacle)
    await waitFor('the node is a manager', () => node.role === 'manager')
  })

  test('a manager that was demoted while it was down becomes a worker after its restart', async () => {
    await using nodes = new RealNodes()
    await nodes.bootstrap()
    for (const number of [2, 3]) await nodes.join(number, 'manager')
    const third = nodes.get(3)
    const { self } = third.node
    await waitFor('the node has a catalog', () => third.view.index > 0)
    await third.stop()
    await nodes.setRole(self, 'worker')
    await waitFor('node 3 has left Raft', () => !nodes.get(1).node.isRaftMember(self))
    const back = await nodes.start(3)
    assert.equal(back.node.role, 'manager')
    await waitFor('node 3 is a worker', () => back.node.role === 'worker')
    await createService(nodes.get(1), 'web')
    await waitFor('the worker receives the change', () => has(back, 'web'))
  })

  test('a removed node learns of its removal, while running or after a restart', async () => {
    await using nodes = new RealNodes()
    await nodes.bootstrap()
    const online = await nodes.join(2, 'worker')
    const away = await nodes.join(3, 'worker')
    for (const { view } of [online, away]) {
      await waitFor('the node has a catalog', () => view.index > 0)
    }
    await away.stop()
    let removals = 0
    void online.node.removed.then(() => removals++)
    await nodes.removeNode(away.node.self)
    await nodes.removeNode(online.node.self)
    await waitFor('the running node reports its removal', () => removals === 1)
    const back = await nodes.start(3)
    void back.node.removed.then(() => removals++)
    await waitFor('the restarted node reports its removal', () => removals === 2)
  })

  test('managers and workers renew and save their certificates', async () => {
    await using nodes = new RealNodes()
    // 83 % of 90 days, which is later than any renewal time.
    nodes.offsetMs = -75 * dayMs
    await nodes.bootstrap()
    await nodes.join(2, 'manager')
    await nodes.join(3, 'worker')
    const all = [1, 2, 3].map((number) => nodes.get(number))
    for (const { view } of all) await waitFor('the node has a catalog', () => view.index > 0)
    const before = all.map(serial)
    nodes.offsetMs = 0
    for (const [at, each] of all.entries()) {
      await waitFor(`node ${at + 1} has a new certificate`, () => serial(each) !== before[at])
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
    await waitFor('node 3 connects with its new certificate', () => has(nodes.get(3), 'web'))
  })

  test('a cluster recovers by itself if its certificates have expired or are not yet valid', async () => {
    await using nodes = new RealNodes()
    const first = await nodes.bootstrap()
    for (const number of [2, 3]) await nodes.join(number, 'manager')
    await nodes.join(4, 'worker')
    const numbers = [1, 2, 3, 4]
    await waitFor('every node lists all nodes', () =>
      numbers.every((number) => nodes.get(number).view.list('node').length === 4),
    )
    await waitFor('all managers vote', () =>
      [2, 3].every((number) => first.node.isRaftMember(nodes.get(number).node.self)),
    )
    const ca = meshPolicy.clusterCa(first.view)
    assert.ok(ca !== null)
    for (const number of numbers) {
      const { identity } = nodes.get(number).node
      await nodes.get(number).stop()
      const { publicKey } = new X509Certificate(identity.certificatePem)
      const subject = { ...identity, node: identity.nodeId, publicKey: spkiOf(publicKey) }
      const certificatePem = issueChain(
        ca,
        subject,
        Date.now() + (number % 2 === 1 ? -100 : 60) * dayMs,
      )
      const disk = new FsDisk(join(nodes.dir, String(number)))
      await saveIdentity(disk, { ...identity, certificatePem })
    }
    const back = await Promise.all(numbers.map((number) => nodes.start(number)))
    await waitFor('there is a leader', () => back.some(({ node }) => node.leader().isSelf))
    await waitFor('all catalogs are current', () => back.every(({ node }) => node.isCurrent))
    for (const { node } of back) {
      const { validFromDate, validToDate } = new X509Certificate(node.identity.certificatePem)
      assert.ok(validFromDate.getTime() < Date.now() && Date.now() < validToDate.getTime())
    }
  })

  test('a node finds the new managers after all that it knew were replaced', async () => {
    await using nodes = new RealNodes()
    const first = await nodes.bootstrap()
    const second = await nodes.join(2, 'manager')
    const awayManager = await nodes.join(3, 'manager')
    const awayWorker = await nodes.join(4, 'worker')
    await waitFor('every node lists all nodes', () =>
      [first, second, awayManager, awayWorker].every(({ view }) => view.list('node').length === 4),
    )
    await awayManager.stop()
    await awayWorker.stop()

    for (const number of [5, 6]) {
      const { node } = await nodes.join(number, 'manager')
      await waitFor(
        'the new manager is a Raft member',
        () => node.isCurrent && node.isRaftMember(node.self),
      )
    }
    for (const old of [second, first]) {
      await nodes.setRole(old.node.self, 'worker')
      await waitFor('the old manager is a worker', () => old.node.role === 'worker')
      await old.stop()
    }

    for (const number of [3, 4]) {
      const { node, view } = await nodes.start(number)
      await waitFor(`node ${number} has caught up`, () => {
        return node.isCurrent && view.list('node').length === 6
      })
    }
    assert.ok([5, 6].some((number) => nodes.get(number).node.leader().isSelf))
    assert.equal(nodes.get(3).node.role, 'manager')
  })
})
