import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import * as z from 'zod'
import type { NodePath } from '#api/server/api-dialer.ts'
import { FanOut } from '#api/server/fan-out.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'

test('a call gives the status and the message of a node, and 503 if the node does not respond', async () => {
  const seen: string[] = []
  await using server = createServer(({ method, url }, res) => {
    seen.push(`${method} ${url}`)
    if (url === '/mesh/volumes/self/used') res.writeHead(409).end('{"message":"it is in use"}')
    else if (url === '/mesh/volumes/self/done') res.writeHead(204).end()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const target = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const dial = (pool: string) => () => {
    seen.push(pool)
    return { target, agent: new Agent() }
  }
  const clock = new FakeClock()
  const node = new FakeMesh(clock)
  const pools = { dialApi: dial('requests'), dialStream: dial('streams') }
  const fanOut = new FanOut({ node, view: node.view, clock, ...pools })
  const call = (path: NodePath, isSlow = false) =>
    fanOut.call(node.self, { method: 'DELETE', path, timeoutMs: 1000, isSlow })

  assert.equal((await call('/mesh/volumes/self/done')).status, 204)
  assert.deepEqual(await call('/mesh/volumes/self/used', true), {
    status: 409,
    message: 'it is in use',
  })
  assert.deepEqual(seen, [
    'requests',
    'DELETE /mesh/volumes/self/done',
    'streams',
    'DELETE /mesh/volumes/self/used',
  ])
  const silent = call('/mesh/volumes/self/silent')
  await once(server, 'request')
  clock.advance(1000)
  assert.equal((await silent).status, 503)
})

test('a query waits its whole time for a node that is alive, and 3 s for one that is down', async () => {
  await using server = createServer()
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const target = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const dial = () => ({ target, agent: new Agent() })
  const clock = new FakeClock()
  const cluster = new FakeCluster()
  const id = cluster.addNode('n2')
  const deps = { node: new FakeMesh(clock), view: () => cluster.view, clock }
  const fanOut = new FanOut({ ...deps, dialApi: dial, dialStream: dial })
  const outcomes: unknown[] = []
  for (const state of ['alive', 'dead'] as const) {
    cluster.setMember('n2', state)
    const query = { path: '/mesh/doctor/self', schema: z.unknown(), timeoutMs: 30_000 } as const
    const outcome = fanOut.queryRemote(id, query)
    await once(server, 'request')
    await clock.run(30_000)
    outcomes.push(await outcome)
  }
  assert.deepEqual(outcomes, [
    { error: 'cannot be reached: no response within 30 s', isSlow: true },
    { error: 'cannot be reached: no response within 3 s' },
  ])
})

test('a node that has failed at once is asked again, and a silent one is waited for only once', async () => {
  let behavior: 'reset' | 'answer' | 'silent' = 'reset'
  await using server = createServer(({ socket }, res) => {
    if (behavior === 'reset') socket.destroy()
    else if (behavior === 'answer') res.end('{}')
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  using scope = new DisposableStack()
  scope.defer(() => server.closeAllConnections())
  const target = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const dial = () => ({ target, agent: new Agent() })
  const clock = new FakeClock()
  const cluster = new FakeCluster()
  const id = cluster.addNode('n2')
  const deps = { node: new FakeMesh(clock), view: () => cluster.view, clock }
  const fanOut = new FanOut({ ...deps, dialApi: dial, dialStream: dial })
  const hasReport = async (): Promise<boolean> => {
    const query = { path: '/mesh/doctor/self', schema: z.unknown(), only: id } as const
    return (await fanOut.collect({ ...query, local: () => null })).reports.has(id)
  }

  assert.equal(await hasReport(), false)
  behavior = 'answer'
  assert.equal(await hasReport(), true)

  behavior = 'silent'
  const first = hasReport()
  await once(server, 'request')
  await clock.run(4000)
  assert.deepEqual([await first, await hasReport()], [false, false])
})
