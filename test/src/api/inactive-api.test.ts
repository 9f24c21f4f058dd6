import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { inactiveApi } from '#api/inactive-api.ts'
import { callApi } from '#test/support/api-server.ts'
import { lockedNode } from '#test/support/fakes/locked-node.ts'

test('a daemon that restarts does not claim to leave its swarm', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'mesh-inactive-'))
  const socketPath = join(folder.path, 'meshd.sock')
  await using server = createServer(
    inactiveApi({ ...lockedNode(() => false), state: () => 'pending', isStopping: () => true }),
  )
  await once(server.listen(socketPath), 'listening')
  const { text } = await callApi(socketPath, { method: 'GET', path: '/nodes' })
  assert.match(text, /meshd is restarting/i)
})
