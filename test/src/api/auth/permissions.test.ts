import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isAudited, requiredRole } from '#api/auth/permissions.ts'
import { routes } from '#api/routes.ts'

const roleOf = (request: string) => requiredRole(...(request.split(' ') as [string, string]))

const expected = {
  reader: [
    'HEAD /_ping',
    'GET /services/a_web/logs',
    'GET /containers/json',
    'GET /containers/web.1.x/logs',
    'GET /images/team/app:1/json',
    'GET /mesh/routes',
    'GET /mesh/doctor',
    'GET /mesh/watch',
    'GET /mesh/whoami',
    'GET /mesh/stats',
    'GET /mesh/stats/services/web',
  ],
  deployer: [
    'POST /services/create',
    'DELETE /secrets/a',
    'POST /build',
    'POST /mesh/secrets/put',
    'GET /containers/a/export',
    'GET /containers/a/archive',
    'HEAD /containers/a/archive',
    'GET /containers/a/attach/ws',
    'GET /images/get',
    'GET /images/a/get',
    'UPGRADE /containers/a/logs',
    'GET /mesh/running-task/web.1',
    'UPGRADE /tasks/web.1.a/exec',
    'UPGRADE /tasks/web.1.a/ports/80',
    'GET /containers/a%2Fb/json',
  ],
  admin: [
    'GET /swarm',
    'GET /swarm/unlockkey',
    'GET /mesh/snapshot',
    'GET /mesh/users',
    'GET /mesh/audit',
    'GET /mesh/logs',
    'GET /mesh/doctor/self',
    'GET /mesh/debug/state',
    'GET /mesh/debug/nodes/a',
    'POST /swarm/update',
    'POST /nodes/a/update',
    'DELETE /nodes/a',
    'POST /plugins/pull',
    'GET /debug/vars',
    'GET /unknown',
    'GET //info',
    'GET /services/..',
  ],
}

for (const [role, requests] of Object.entries(expected)) {
  test(`the requests that need the role ${role}`, () => {
    assert.deepEqual(
      requests.filter((request) => roleOf(request) !== role),
      [],
    )
  })
}

test('the parts of a debug bundle are audited, and the doctor is not', () => {
  const paths = ['/mesh/debug/state', '/mesh/debug/nodes/a', '/mesh/doctor']
  assert.deepEqual(
    paths.map((path) => isAudited('GET', path)),
    [true, true, false],
  )
})

test('no write of the routing table is open to a reader, and all but dry runs are audited', () => {
  const writes = routes.filter(({ method }) => method !== 'GET')
  assert.ok(writes.length > 20)
  for (const { method, path } of writes) {
    const concrete = path.replace('{}', 'a')
    assert.notEqual(requiredRole(method, concrete), 'reader', path)
    assert.equal(isAudited(method, concrete), !path.endsWith('/validate'), path)
  }
})
