import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { startApi } from '#test/support/api-server.ts'

test('a node probes only its own addresses, and returns neither a body nor a token', async () => {
  await using api = await startApi()
  await using server = createServer((_req, res) => {
    res.writeHead(302, { location: '/login?token=secret' }).end('secret')
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  const ask = (address: string) => {
    const site = JSON.stringify({ kind: 'http', host: 'a.test', path: '/', port, address })
    return api.call('GET', `/mesh/import/probe?site=${encodeURIComponent(site)}`)
  }

  const { text } = await ask('127.0.0.1')
  assert.deepEqual(JSON.parse(text), { kind: 'response', status: 302, location: '/login?' })
  assert.equal((await ask('127.9.9.9')).status, 403)
  assert.equal((await ask('localhost')).status, 400)
})
