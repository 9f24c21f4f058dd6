import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { createRootCa } from '#mesh/identity/certificate-authority.ts'
import { signSuccession } from '#mesh/identity/succession.ts'
import { saveFormerMembership } from '#node/succession/succession-files.ts'
import { findSuccessor, SuccessionWatch } from '#node/succession/succession-watch.ts'
import { clusterOf, updateCluster } from '#model/cluster/cluster.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const formerClusterId = 'a'.repeat(25)
const clusterId = 'b'.repeat(25)
const facts = { formerClusterId, clusterId, manager: 'n2' }
const ca = createRootCa(formerClusterId, 0)
const otherCa = createRootCa(formerClusterId, 0)
const statement = signSuccession(facts, ca.caKeyPem)

/** The node n1 of the former cluster. Its peer n2 is absent, and replies with `peer.reply`. */
function formerNode(role: string, peerRole = 'worker') {
  const clock = new FakeClock()
  const mesh = new FakeMesh(clock, ['n1'])
  const identity = {
    nodeId: 'n1',
    clusterId: formerClusterId,
    role,
    certificatePem: '',
    caCertificatesPem: [ca.caCertificatePem],
  }
  const members = [{ node: 'n2', role: peerRole, controlAddress: 'n2:2377' }]
  const peer = { reply: null as object | null, asked: 0, state: 'dead' }
  const dataPath = new Map<string, boolean>()
  const deps = {
    clock,
    log: silentLog,
    disk: new MemoryDisk(),
    node: { self: 'n1', role, identity, members },
    watchView: () => () => {},
    view: () => ({ ...mesh.view(), observed: { members: new Map([['n2', peer]]), dataPath } }),
    ask: async () => {
      peer.asked++
      return peer.reply
    },
  } as never as Parameters<typeof SuccessionWatch.start>[0]

  const state = { identity, knownPeers: { members } } as never
  return {
    deps,
    mesh,
    peer,
    dataPath,
    start: (isForced = false) => findSuccessor(state, isForced, deps),
    /** Lets the node run for ten seconds, and returns the statement that has stopped it. */
    run: async () => {
      using watch = await SuccessionWatch.start(deps)
      for (let second = 0; second < 10; second++) {
        clock.advance(1000)
        await setImmediate()
      }
      return await Promise.race([watch.superseded, Promise.resolve(null)])
    },
  }
}

const foreign = (succession?: object) => ({ kind: 'foreign', succession })

test("only a statement of its own CA about its own cluster stops a node, and a worker's word does not", async () => {
  for (const forged of [
    undefined,
    signSuccession(facts, otherCa.caKeyPem),
    signSuccession({ ...facts, formerClusterId: clusterId }, ca.caKeyPem),
    { ...statement, manager: 'n3' },
    { ...statement, signature: '' },
  ]) {
    const { peer, start, run } = formerNode('manager')
    peer.reply = foreign(forged)
    assert.deepEqual([await start(), await run()], [null, null])
    assert.ok(peer.asked > 1)
  }
})

test('a manager that has reached its successor stays stopped, until an operator overrules that for good', async () => {
  const { peer, start, run } = formerNode('manager')
  assert.equal(await start(), null)
  peer.reply = foreign(statement)
  assert.deepEqual(await run(), statement)

  peer.reply = null
  assert.deepEqual(await start(), statement)

  peer.reply = foreign(statement)
  assert.deepEqual([await start(true), await run(), await start()], [null, null, null])
})

test('a manager asks a member that still counts as alive, once it has no tunnel to that', async () => {
  const { peer, dataPath, run } = formerNode('manager')
  Object.assign(peer, { reply: foreign(statement), state: 'alive' })
  assert.deepEqual([await run(), peer.asked], [null, 0])
  dataPath.set('n2', false)
  assert.deepEqual(await run(), statement)
})

test('a worker asks only while it has no manager, and cannot overrule the statement', async () => {
  const { peer, start, run } = formerNode('worker', 'manager')
  Object.assign(peer, { reply: foreign(statement), state: 'alive' })
  assert.deepEqual([await start(), await run(), peer.asked], [null, null, 0])
  peer.state = 'dead'
  assert.deepEqual([await run(), await start(true)], [statement, statement])
})

test('only a node that has left the lost cluster hands the statement out', async () => {
  const { deps, mesh, peer } = formerNode('worker', 'manager')
  const cluster = clusterOf(mesh.view().catalog) ?? assert.fail()
  mesh.apply([updateCluster(cluster, { ...cluster.body, Succession: statement })])
  const identity = { ...deps.node.identity, clusterId }
  const answerInNewCluster = async () => {
    using watch = await SuccessionWatch.start({ ...deps, node: { ...deps.node, identity } })
    return watch.answer({ clusterId: formerClusterId })
  }
  const leave = async (managerState: string) => {
    peer.state = managerState
    using watch = await SuccessionWatch.start(deps)
    await watch.noteLeave()
  }

  await leave('alive')
  assert.deepEqual(await answerInNewCluster(), { kind: 'foreign' })
  await leave('dead')
  assert.deepEqual(await answerInNewCluster(), foreign(statement))
  await saveFormerMembership(deps.disk, { clusterId: 'c'.repeat(25), nodeId: 'n1' })
  assert.deepEqual(await answerInNewCluster(), { kind: 'foreign' })
})

test('a node that has only just started can tell that an absent member is in another cluster', async () => {
  const { deps, peer } = formerNode('manager')
  using watch = await SuccessionWatch.start(deps)
  for (const [state, reply, expected] of [
    ['dead', foreign(), true],
    ['dead', { kind: 'member' }, false],
    ['dead', null, false],
    ['alive', foreign(), false],
  ] as const) {
    Object.assign(peer, { state, reply })
    assert.equal(await watch.isForeign(nodeId('n2')), expected)
  }
  assert.equal(peer.asked, 3)
})
