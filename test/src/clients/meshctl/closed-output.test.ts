import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { test } from 'node:test'
import { listObjects } from '#api/server/lookup.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

/** Runs the real program as in `meshctl … 2>&1 | true`, and returns its exit code. */
async function runWithoutReader(server: ApiServer, line: string, input = ''): Promise<unknown> {
  const args = ['-H', `unix://${server.socketPath}`, ...line.split(' ')]
  const child = spawn(join(productRoot, 'bin/meshctl'), args, { timeout: 60_000 })
  child.stdout.destroy()
  child.stderr.destroy()
  child.stdin.end(input)
  const [code] = await once(child, 'exit')
  return code
}

const serviceNames = (server: ApiServer): string[] =>
  listObjects(server.mesh.view().catalog, 'service').map(({ body }) => body.Spec.Name)

test('a deploy whose output is closed creates all its services', async () => {
  await using server = await startApi()
  const file = 'services: {db: {image: i}, web: {image: i}}'
  assert.equal(await runWithoutReader(server, 'stack deploy --detach -c - s', file), 0)
  assert.deepEqual(serviceNames(server).toSorted(), ['s_db', 's_web'])
})

test('a command that fails after its output is closed keeps its exit code', async () => {
  await using server = await startApi()
  await meshctl(server.socketPath, ['service', 'create', '--detach', '--name', 'web', 'i'])
  assert.equal(await runWithoutReader(server, 'service rm web absent'), 3)
  assert.deepEqual(serviceNames(server), [])
})

test('a command that streams ends when its output is closed', async () => {
  await using server = await startApi()
  await meshctl(server.socketPath, ['service', 'create', '--detach', '--name', 'web', 'i'])
  assert.equal(await runWithoutReader(server, 'events --since 1h'), 0)
})
