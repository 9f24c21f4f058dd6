import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import type { NodePath } from '#api/server/api-dialer.ts'
import { FanOut } from '#api/server/fan-out.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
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
