import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

test('edge import stops if the change is too large for a preview', async () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'edge-import-'))
  const file = join(folder.path, 'compose.yaml')
  const command = ['--entrypoints.web.address=:80', '--providers.swarm']
  const proxy = { image: 'traefik:v3.7', ports: ['80:80'], command }
  writeFileSync(file, JSON.stringify({ name: 'proxy', services: { proxy } }))

  await using api = createServer(({ url = '', method }, response) => {
    if (method === 'GET') {
      const body = url.includes('/mesh/edge') ? defaultEdgeSettings : []
      return void response.setHeader('connection', 'close').end(JSON.stringify(body))
    }
    response.writeHead(url.includes('/access/validate') ? 413 : 400, { connection: 'close' })
    response.end('{"message":"the import went on"}')
  })
  const socketPath = join(folder.path, 'api.sock')
  await once(api.listen(socketPath), 'listening')
  const env = { DOCKER_HOST: 'unix:///nonexistent' }

  const stopped = await meshctl(socketPath, ['edge', 'import', file], { env })
  assert.match(
    stopped.err,
    /error: what opens .* not known.*nothing was changed.*--accept access:unknown/s,
  )
  const accepted = await meshctl(socketPath, ['edge', 'import', file, '--accept=access:unknown'], {
    env,
  })
  assert.match(
    accepted.out + accepted.err,
    /Accepted risks:\s+what opens .* not known.*the import went on/s,
  )
})
