import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Succession } from '#mesh/wire/succession-message.ts'
import type { Clock } from '#mesh/base/clock.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { nodeId } from '#mesh/base/ids.ts'
import { nextRaftId, raftIdOf } from '#mesh/node/consensus/raft-incarnation.ts'
import { gossipKeys } from '#model/cluster/keyring.ts'
import type { Node } from '#model/docker.ts'
import { nodesOf, nodeView } from '#model/node.ts'
import { startApi, type ApiReply, type ApiServer } from '#test/support/api-server.ts'
import { eventually } from '#test/support/eventually.ts'
import { webSpec } from '../service-spec.ts'
import { errorTextOf } from '../error-text.ts'

interface RenderedNode extends Node {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly ManagerStatus: {
    readonly Addr: string
    readonly Leader?: boolean
    readonly Reachability: string
  }
}

interface RenderedTask {
  readonly ID: string
  readonly NodeID: string
  readonly Slot: number
}

const filtersOf = (filters: object): string =>
  `filters=${encodeURIComponent(JSON.stringify(filters))}`

test('ping reports the API version and the role, for GET and HEAD', async () => {
  await using server = await startApi()
  for (const method of ['GET', 'HEAD']) {
    const { status, headers, text } = await server.call(method, '/_ping')
    assert.equal(status, 200)
    assert.equal(headers['api-version'], '1.52')
    assert.equal(headers['docker-experimental'], 'false')
    assert.equal(headers['swarm'], 'active/manager')
    assert.equal(text, method === 'GET' ? 'OK' : '')
  }
})

test('info is served without a leader and marked as stale', async () => {
  await using server = await startApi()
  server.mesh.barrier = () => Promise.reject(new Error('info must not need a leader'))
  const { json } = await server.call('GET', '/v1.50/info')
  const { Swarm, Mesh } = json as {
    Swarm: { NodeID: string; Nodes: number; Managers: number; Cluster: { ID: string } }
    Mesh: { Stale: boolean }
  }
  assert.equal(Swarm.NodeID, server.mesh.self)
  assert.deepEqual([Swarm.Nodes, Swarm.Managers], [3, 3])
  assert.equal(Swarm.Cluster.ID, server.mesh.clusterId)
  assert.equal(Mesh.Stale, true)
})

test('the node list shows the leader and unreachable managers', async () => {
  await using server = await startApi()
  const lost = nodeId(server.mesh.nodeIds[2] ?? '')
  server.mesh.setMember(lost, 'dead')
  const { json } = await server.call('GET', '/nodes')
  const rendered = (json as RenderedNode[]).map(({ ID, Status, ManagerStatus }) => ({
    state: Status.State,
    isLeader: ManagerStatus.Leader ?? false,
    reachability: ManagerStatus.Reachability,
    isLost: ID === lost,
  }))
  const up = { state: 'ready', reachability: 'reachable', isLost: false }
  assert.equal(rendered.filter(({ isLeader }) => isLeader).length, 1)
  assert.deepEqual(
    rendered.filter(({ isLost }) => isLost),
    [{ state: 'down', isLeader: false, reachability: 'unreachable', isLost: true }],
  )
  assert.deepEqual(
    rendered.filter(({ isLost }) => !isLost).map(({ isLeader: _isLeader, ...rest }) => rest),
    [up, up],
  )
})

test('a manager that is Down for its engine is still reachable for Raft', async () => {
  await using server = await startApi()
  const stored = server.mesh.view().catalog.get('node', server.mesh.nodeIds[2] ?? '')
  assert.ok(stored !== undefined)
  const Status = { State: 'down', Message: 'the container engine does not respond', Addr: 'a' }
  const body = { ...(stored.body as object), Status }
  await server.mesh.propose([{ kind: 'update', object: { ...stored, body }, ifVersion: null }])
  const rendered = (await server.call('GET', `/nodes/${stored.id}`)).json as RenderedNode
  assert.deepEqual([rendered.Status, rendered.ManagerStatus.Reachability], [Status, 'reachable'])
})

test('reports blocked UDP on the node and in the warnings of info', async () => {
  await using server = await startApi()
  const [, , blocked = ''] = server.mesh.nodeIds
  const before = await server.call('GET', '/info')
  assert.equal((before.json as { Warnings: null }).Warnings, null)
  server.mesh.setMember(nodeId(blocked), 'alive', true)
  const { json } = await server.call('GET', `/nodes/${blocked}`)
  assert.equal((json as { Mesh: { UdpBlocked: boolean } }).Mesh.UdpBlocked, true)
  const info = await server.call('GET', '/info')
  assert.match((info.json as { Warnings: string[] }).Warnings.join(), /UDP is blocked/)
})

test('warns of clock skew', async () => {
  await using server = await startApi()
  const [, other = ''] = server.mesh.nodeIds
  server.mesh.contacts.set(nodeId(other), { isFollowing: true, clockAheadMs: -7000 })
  const { json } = await server.call('GET', '/info')
  assert.match((json as { Warnings: string[] }).Warnings.join(), /clock of \S+ is 7 s behind/)
})

test('updates the availability and labels of a node', async () => {
  await using server = await startApi()
  const { json } = await server.call('GET', '/nodes/n2')
  const { ID, Version, Spec } = json as RenderedNode
  const path = `/nodes/${ID}/update?version=${Version.Index}`
  const updatedSpec = { ...Spec, Availability: 'drain', Labels: { disk: 'ssd' } }
  assert.equal((await server.call('POST', path, updatedSpec)).status, 200)
  const after = await server.call('GET', '/nodes/n2')
  assert.deepEqual((after.json as RenderedNode).Spec, updatedSpec)
})

async function setRole(server: ApiServer, name: string, Role: string): Promise<ApiReply> {
  const { json } = await server.call('GET', `/nodes/${name}`)
  const { ID, Version, Spec } = json as RenderedNode
  const path = `/nodes/${ID}/update?version=${Version.Index}`
  return server.call('POST', path, { ...Spec, Role })
}

const raftIdOfNode = async (server: ApiServer, name: string): Promise<number> => {
  const { json } = await server.call('GET', `/nodes/${name}`)
  return (json as { Mesh: { RaftId: number } }).Mesh.RaftId
}

test('demotes all managers but the last, and promotes with a new Raft id', async () => {
  await using server = await startApi()
  const [, second] = server.mesh.nodeIds
  assert.ok(second !== undefined)
  assert.equal((await setRole(server, 'n2', 'worker')).status, 200)
  assert.equal(await raftIdOfNode(server, 'n2'), raftIdOf(second))
  assert.equal((await setRole(server, 'n2', 'manager')).status, 200)
  assert.equal(await raftIdOfNode(server, 'n2'), nextRaftId(second, raftIdOf(second)))
  assert.equal((await setRole(server, 'n2', 'worker')).status, 200)
  assert.equal((await setRole(server, 'n3', 'worker')).status, 200)
  const last = await setRole(server, 'n1', 'worker')
  assert.equal(last.status, 400)
  assert.match(errorTextOf(last.json), /last manager/)
})

/**
 * Holds back proposals until `count` have arrived, so that all are validated before any is applied,
 * as can happen in a real cluster.
 */
function holdProposals({ mesh }: ApiServer, count: number): { readonly proposals: () => number } {
  const propose = mesh.propose.bind(mesh)
  const all = Promise.withResolvers<void>()
  let proposals = 0
  mesh.propose = async (changes, options) => {
    proposals += 1
    if (proposals === count) all.resolve()
    await all.promise
    return propose(changes, options)
  }
  return { proposals: () => proposals }
}

/** Makes the fake node adopt its role from the catalog, as a daemon does. */
function followCatalog({ mesh }: ApiServer): void {
  mesh.watchCatalog(() => {
    const self = mesh.view().catalog.get('node', mesh.self)
    assert.ok(self !== undefined)
    mesh.role = nodeView(self).role
  })
}

test('concurrent demotions leave one manager', async () => {
  await using server = await startApi()
  holdProposals(server, 3)
  const replies = await Promise.all(
    ['n1', 'n2', 'n3'].map((name) => setRole(server, name, 'worker')),
  )
  assert.equal(replies.filter(({ status }) => status === 200).length, 2)
  const refused = replies.find(({ status }) => status === 400)
  assert.match(errorTextOf(refused?.json), /last manager/)
})

test('a concurrent leave and demotion leave one manager', async () => {
  await using server = await startApi({}, { nodes: ['n1', 'n2'] })
  holdProposals(server, 2)
  followCatalog(server)
  await Promise.all([server.call('POST', '/swarm/leave?force=1'), setRole(server, 'n2', 'worker')])
  const managers = nodesOf(server.mesh.view().catalog).filter(({ role }) => role === 'manager')
  assert.equal(managers.length, 1)
})

test('a manager leaves by force although it has become the last manager meanwhile', async () => {
  const membership = { leave: async () => {}, recover: async () => '', takeOver: async () => {} }
  await using server = await startApi({ membership }, { nodes: ['n1', 'n2'] })
  const propose = server.mesh.propose.bind(server.mesh)
  server.mesh.propose = async (...proposal) => {
    server.mesh.propose = propose
    assert.equal((await setRole(server, 'n2', 'worker')).status, 200)
    return propose(...proposal)
  }
  assert.equal((await server.call('POST', '/swarm/leave?force=1')).status, 200)
})

test('a former manager that is still stopping says so in the doctor, and may leave', async () => {
  const statement = { manager: 'n2' } as Succession
  const succession = { formerMembership: null, isForeign: async () => false, statement }
  const membership = { leave: async () => {}, recover: async () => '', takeOver: async () => {} }
  await using server = await startApi({ succession, membership }, { nodes: ['n1'] })
  assert.match((await server.call('GET', '/mesh/doctor')).text, /n2 has recovered its cluster/)
  assert.equal((await server.call('POST', '/swarm/leave')).status, 200)
})

test('does not remove a node that is promoted concurrently', async () => {
  await using server = await startApi()
  assert.equal((await setRole(server, 'n3', 'worker')).status, 200)
  const { proposals } = holdProposals(server, 2)
  const promotion = setRole(server, 'n3', 'manager')
  await eventually(() => assert.equal(proposals(), 1))
  const replies = await Promise.all([promotion, server.call('DELETE', '/nodes/n3?force=1')])
  assert.deepEqual(
    replies.map(({ status }) => status),
    [200, 400],
  )
})

test('rejects a demotion that would lose the quorum, and explains the numbers', async () => {
  await using server = await startApi({}, { nodes: ['n1', 'n2', 'n3', 'n4', 'n5'] })
  const [, , , fourth, fifth] = server.mesh.nodeIds
  assert.ok(fourth !== undefined && fifth !== undefined)
  for (const id of [fourth, fifth]) server.mesh.setMember(id, 'dead')
  const refused = await setRole(server, 'n2', 'worker')
  assert.equal(refused.status, 400)
  const expected =
    /A quorum needs 3 of the 4 remaining managers \(reachable: n1, n3; unreachable: n4, n5\)/
  assert.match(errorTextOf(refused.json), expected)
  assert.equal(
    (await setRole(server, 'n4', 'worker')).status,
    200,
    'an unreachable manager can be demoted',
  )
})

test('removes only a worker, and only if it is down or force is set', async () => {
  await using server = await startApi()
  const third = server.mesh.nodeIds[2]
  assert.ok(third !== undefined)
  server.mesh.setMember(third, 'dead')
  const manager = await server.call('DELETE', '/nodes/n3?force=1')
  assert.equal(manager.status, 400)
  assert.match(errorTextOf(manager.json), /demote it first/i)
  assert.equal((await setRole(server, 'n3', 'worker')).status, 200)
  server.mesh.raftMembers.add(third)
  const stillMember = await server.call('DELETE', '/nodes/n3')
  assert.equal(stillMember.status, 400)
  assert.match(errorTextOf(stillMember.json), /still a Raft member/)
  server.mesh.raftMembers.clear()
  server.mesh.setMember(third, 'alive')
  assert.equal((await server.call('DELETE', '/nodes/n3')).status, 400)
  const oldKeys = gossipKeys(server.mesh.view().catalog)
  assert.equal(oldKeys?.length, 1)
  assert.equal((await server.call('DELETE', '/nodes/n3?force=1')).status, 200)
  assert.equal((await server.call('GET', '/nodes/n3')).status, 404)
  const keyring = gossipKeys(server.mesh.view().catalog)
  assert.equal(keyring?.length, 2, 'the removal starts a gossip key rotation')
  assert.equal(keyring[0], oldKeys[0], 'the old key encrypts until all nodes have the new one')
  assert.equal(Buffer.from(keyring[1] ?? '', 'base64').length, 32)
})

test('a worker can leave, and a manager only with force', async () => {
  let leaveCount = 0
  const membership = {
    leave: async () => {
      leaveCount++
    },
    recover: async () => '',
    takeOver: async () => {},
  }
  {
    await using server = await startApi({ membership })
    const refused = await server.call('POST', '/swarm/leave')
    assert.equal(refused.status, 503)
    assert.match(
      errorTextOf(refused.json),
      /needs 2 of the 2 remaining managers \(reachable: n2, n3\)/,
    )
    assert.equal(leaveCount, 0)
    followCatalog(server)
    assert.equal((await server.call('POST', '/swarm/leave?force=1')).status, 200)
    assert.equal(server.mesh.role, 'worker', 'it was demoted first')
    assert.equal((await server.call('POST', '/swarm/leave')).status, 200)
  }
  assert.equal(leaveCount, 2)
  await using alone = await startApi({ membership }, { nodes: ['n1'] })
  const last = await alone.call('POST', '/swarm/leave')
  assert.match(errorTextOf(last.json), /last manager/)
  assert.equal((await alone.call('POST', '/swarm/leave?force=1')).status, 200)
  assert.equal(leaveCount, 3)
})

test('a manager that does not vote or follow is unreachable, and no part of a quorum', async () => {
  await using server = await startApi()
  const [first, second] = server.mesh.nodeIds
  assert.ok(first && second)
  server.mesh.voters = new Set([first, second])
  server.mesh.contacts.set(second, { isFollowing: false, clockAheadMs: 0 })
  for (const name of ['n2', 'n3']) {
    const node = (await server.call('GET', `/nodes/${name}`)).json as RenderedNode
    assert.equal(node.ManagerStatus.Reachability, 'unreachable')
  }
  assert.match(errorTextOf((await server.call('POST', '/swarm/leave')).json), /unreachable: n2, n3/)
})

/** Starts an API on which `onWait` happens as soon as a request waits for a change of role. */
async function startWaitingApi(onWait: (server: ApiServer) => void): Promise<ApiServer> {
  const after: Clock['after'] = (delayMs, action) => {
    if (delayMs === 100) onWait(server)
    return systemClock.after(delayMs, action)
  }
  const membership = { leave: async () => {}, recover: async () => '', takeOver: async () => {} }
  const server = await startApi({ membership, clock: { ...systemClock, after } })
  return server
}

test('a demotion waits for the vote of a manager that has just been promoted', async () => {
  await using server = await startWaitingApi(({ mesh }) => (mesh.voters = new Set(mesh.nodeIds)))
  server.mesh.voters = new Set(server.mesh.nodeIds.slice(0, 2))
  assert.equal((await setRole(server, 'n2', 'worker')).status, 200)
  assert.equal(server.mesh.voters.size, 3)
})

test('a leave waits for the end of its node’s demotion', async () => {
  await using server = await startWaitingApi(({ mesh }) => (mesh.role = 'worker'))
  await setRole(server, 'n1', 'worker')
  assert.equal((await server.call('POST', '/swarm/leave')).status, 200)
  assert.equal(server.mesh.role, 'worker')
})

test('filters tasks by service, node, name and desired state', async () => {
  await using server = await startApi()
  const spec = { ...webSpec, Mode: { Replicated: { Replicas: 3 } } }
  await server.call('POST', '/services/create', spec)
  const list = async (filters: object): Promise<RenderedTask[]> => {
    const { json, text, status } = await server.call('GET', `/tasks?${filtersOf(filters)}`)
    assert.equal(status, 200, text)
    return json as RenderedTask[]
  }
  assert.equal((await list({ service: ['web'] })).length, 3)
  assert.equal((await list({ service: ['a'.repeat(25)] })).length, 0)
  const unknown = await server.call('GET', `/tasks?${filtersOf({ service: ['nosuch'] })}`)
  assert.equal(unknown.status, 404)
  assert.equal((await list({ name: { 'web.2': true } }))[0]?.Slot, 2)
  assert.equal((await list({ node: ['n1'], 'desired-state': ['running'] })).length, 1)
  assert.equal((await list({ 'desired-state': ['shutdown'] })).length, 0)
  assert.equal((await list({ service: ['web'], '_up-to-date': { true: true } })).length, 3)
  const [first] = await list({})
  const one = await server.call('GET', `/tasks/${first?.ID}`)
  assert.equal((one.json as RenderedTask).ID, first?.ID)
})

test('reads every spelling of a filter that Swarm accepts', async () => {
  await using server = await startApi()
  await server.call('POST', '/services/create', {
    ...webSpec,
    Mode: { Replicated: { Replicas: 2 } },
  })
  const counts = {
    '/nodes?filters=null': 3,
    '/nodes?filters={"name":null}': 3,
    '/nodes?filters={"name":{"n1":false}}': 1,
    '/nodes?filters={"role":["MANAGER"],"membership":["Accepted"]}': 3,
    '/nodes?filters={"role":[""]}': 3,
    '/nodes?filters={"role":["","Worker"]}': 0,
    '/tasks?filters={"desired-state":["RUNNING"],"runtime":["container"]}': 2,
    '/tasks?filters={"runtime":["plugin"]}': 0,
    '/services?filters={"runtime":["container"]}': 1,
    '/services?filters={"runtime":["plugin"]}': 0,
  }
  for (const [path, count] of Object.entries(counts)) {
    const { json, text } = await server.call('GET', path)
    assert.equal((json as unknown[]).length, count, `${path}: ${text}`)
  }
})

test('the swarm shows its join tokens and no other secret, and rotates one token at a time', async () => {
  await using server = await startApi()
  const read = async (): Promise<{
    Version: { Index: number }
    Spec: object
    JoinTokens: { Worker: string; Manager: string }
  }> => {
    const { json, text } = await server.call('GET', '/swarm')
    assert.doesNotMatch(text, /PRIVATE KEY|KEY OF THE TEST|GossipKeys/)
    return json as Awaited<ReturnType<typeof read>>
  }
  const before = await read()
  const path = `/swarm/update?version=${before.Version.Index}&rotateWorkerToken=true&rotateManagerToken=F`
  const { status, text } = await server.call('POST', path, before.Spec)
  assert.equal(status, 200, text)
  const after = await read()
  assert.notEqual(after.JoinTokens.Worker, before.JoinTokens.Worker)
  assert.equal(after.JoinTokens.Manager, before.JoinTokens.Manager)
})

test('no response contains a secret of the cluster', async () => {
  await using server = await startApi()
  await server.call('POST', '/services/create', webSpec)
  for (const path of ['/info', '/nodes', '/swarm', '/services', '/tasks', '/version']) {
    const { text } = await server.call('GET', path)
    assert.doesNotMatch(text, /PRIVATE KEY|KEY OF THE TEST|GossipKey|CaKey/, path)
  }
})

test('a worker serves the system endpoints, and names the managers for all others', async () => {
  await using server = await startApi()
  server.mesh.role = 'worker'
  assert.equal((await server.call('GET', '/_ping')).headers['swarm'], 'active/worker')
  const { json } = await server.call('GET', '/info')
  const { Swarm } = json as { Swarm: { ControlAvailable: boolean; Cluster?: object } }
  assert.equal(Swarm.ControlAvailable, false)
  assert.equal(Swarm.Cluster, undefined)
  for (const path of ['/services', '/nodes', '/tasks', '/swarm']) {
    const response = await server.call('GET', path)
    assert.equal(response.status, 503, path)
    const message = errorTextOf(response.json)
    assert.match(message, /not a swarm manager/)
    for (const host of ['127.0.0.1', '127.0.0.2']) {
      assert.ok(message.includes(`${host}:2377`), message)
    }
  }
  assert.equal((await server.call('POST', '/services/create', webSpec)).status, 503)
  const forced = await server.call('POST', '/swarm/init', { ForceNewCluster: true })
  assert.match(errorTextOf(forced.json), /lost for good.*cluster recover/)
})

test('rejects a peer that is not in the catalog', async () => {
  const unknownNode = nodeId('z'.repeat(25))
  await using server = await startApi({}, { caller: { kind: 'peer', node: unknownNode } })
  const refused = await server.call('GET', '/services')
  assert.equal(refused.status, 403)
  assert.match(errorTextOf(refused.json), /not a member/)
})
