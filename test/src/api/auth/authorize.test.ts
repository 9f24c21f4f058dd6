import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Caller } from '#api/server/deps.ts'
import { forwardedHeader } from '#api/server/gateway.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { deleteChange } from '#model/catalog-object.ts'
import { userRoles, type AuditEntry } from '#model/cluster/user.ts'
import { nodesOf } from '#model/node.ts'
import { callApi, startApi } from '#test/support/api-server.ts'
import { userCallerOf } from '../user-caller.ts'

/** Starts an API whose `statusOf` sends a request, such as `GET /nodes`, as any caller. */
async function start() {
  const current = { kind: 'local' } as const
  const server = await startApi({}, { caller: current })
  const statusOf = async (caller: Caller, request: string, headers = {}): Promise<number> => {
    const [method = '', path = ''] = request.split(' ')
    Object.assign(current, caller)
    const { status } = await callApi(server.socketPath, { method, path, headers })
    Object.assign(current, { kind: 'local' })
    return status
  }
  return Object.assign(server, { statusOf })
}

test('a role includes the lower roles, and no higher role', async () => {
  await using server = await start()
  const statuses: Record<string, number[]> = {}
  for (const role of userRoles) {
    const user = await userCallerOf(server, role)
    statuses[role] = [
      await server.statusOf(user, 'GET /nodes'),
      await server.statusOf(user, 'DELETE /services/absent'),
      await server.statusOf(user, 'GET /mesh/users'),
    ]
  }
  assert.deepEqual(statuses, {
    releaser: [200, 403, 403],
    reader: [200, 403, 403],
    deployer: [200, 404, 403],
    admin: [200, 404, 200],
  })
})

test('a user is refused once the certificate has expired', async (context) => {
  await using server = await start()
  const user = await userCallerOf(server, 'admin')
  const [{ ExpiresAt }] = (await server.call('GET', '/mesh/users')).json as [{ ExpiresAt: string }]
  context.mock.timers.enable({ apis: ['Date'], now: Date.parse(ExpiresAt) - 1 })
  assert.equal(await server.statusOf(user, 'GET /_ping'), 200)
  context.mock.timers.tick(1)
  assert.equal(await server.statusOf(user, 'GET /_ping'), 403)
})

test('a removed user is refused by a manager that had not applied the removal yet', async () => {
  await using server = await start()
  const { mesh } = server
  const user = await userCallerOf(server, 'admin')
  const { id, version } = mesh.view().catalog.list('user')[0] ?? assert.fail()
  mesh.barrier = async () => void mesh.apply([deleteChange('user', id, version)])
  assert.equal(await server.statusOf(user, 'GET /_ping'), 403)
})

test('a user gets in without a quorum, and does not wait for a leader', async (context) => {
  await using server = await start()
  const user = await userCallerOf(server, 'reader')
  server.mesh.fault = new MeshError({ code: 'raft/no-leader', unreachable: [] })
  assert.equal(await server.statusOf(user, 'GET /_ping'), 200)

  server.mesh.leaderId = null
  const barrier = context.mock.method(server.mesh, 'barrier')
  assert.equal(await server.statusOf(user, 'GET /_ping'), 200)
  assert.equal(barrier.mock.callCount(), 0)
})

test('a manager may send everything, a worker only a wake, and a removed node nothing', async () => {
  await using server = await start()
  const { id, version, body } = nodesOf(server.mesh.view().catalog)[2] ?? assert.fail()
  const wake = 'POST /mesh/traffic/wake/web'
  const requests = [
    wake,
    'GET /mesh/users',
    'GET /mesh/traffic/wake/web',
    'POST /mesh/traffic/wake/web/b',
    'POST /images/mesh/traffic/wake/web',
  ]
  const admitted = async (): Promise<string[]> => {
    const statuses: number[] = []
    for (const request of requests) {
      statuses.push(await server.statusOf({ kind: 'peer', node: id }, request))
    }
    return requests.filter((_, at) => statuses[at] !== 403)
  }

  assert.deepEqual(await admitted(), requests)
  await server.call('POST', `/nodes/${id}/update?version=${version}`, {
    ...body.Spec,
    Role: 'worker',
  })
  assert.deepEqual(await admitted(), [wake])
  await server.call('DELETE', `/nodes/${id}?force=1`)
  assert.deepEqual(await admitted(), [])
})

test('the metrics port serves nothing else', async () => {
  await using server = await start()
  assert.equal(await server.statusOf({ kind: 'scraper' }, 'GET /metrics'), 200)
  assert.equal(await server.statusOf({ kind: 'scraper' }, 'GET /swarm'), 404)
})

test('the audit log names the sender of a write, unless another manager has forwarded it', async () => {
  await using server = await start()
  const peer = { kind: 'peer', node: server.mesh.nodeIds[1] ?? assert.fail() } as const
  await server.statusOf({ kind: 'local' }, 'DELETE /services/a')
  await server.statusOf(peer, 'DELETE /services/b')
  await server.statusOf(peer, 'DELETE /services/c', { [forwardedHeader]: '1' })

  const entries = (await server.call('GET', '/mesh/audit/self')).json as AuditEntry[]
  assert.deepEqual(entries.map(({ Path, User }) => `${Path} ${User}`).toSorted(), [
    '/services/a (socket)',
    `/services/b (node ${peer.node})`,
  ])
})
