import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import { checkPorts } from '#meshd/dev/port-check.ts'

test('rejects a port that another program holds, and names its purpose', async () => {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const address = server.address()
  assert.ok(address !== null && typeof address === 'object')
  const required = { host: '127.0.0.1', port: address.port, purpose: 'gossip' }
  try {
    await assert.rejects(checkPorts([required]), (error) => {
      return isFault(error, 'daemon/port-taken') && error.fault['purpose'] === 'gossip'
    })
  } finally {
    server.close()
  }
  await once(server, 'close')
  await checkPorts([required])
})
