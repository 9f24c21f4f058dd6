import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { inactiveApi } from '#api/inactive-api.ts'
import { startApi, callApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { lockedNode } from '#test/support/fakes/locked-node.ts'
import { productVersion } from '#platform/runtime/paths.ts'

interface Swarm {
  readonly Version: { readonly Index: number }
  readonly Spec: { readonly EncryptionConfig: { readonly AutoLockManagers: boolean } }
}

const swarmOf = async (server: ApiServer): Promise<Swarm> =>
  (await server.call('GET', '/swarm')).json as Swarm

async function update(server: ApiServer, change: object, query = ''): Promise<number> {
  const { Version, Spec } = await swarmOf(server)
  const path = `/swarm/update?version=${Version.Index}${query}`
  return (await server.call('POST', path, { ...Spec, ...change })).status
}

const keyOf = async (server: ApiServer): Promise<{ UnlockKey: string }> =>
  (await server.call('GET', '/swarm/unlockkey')).json as { UnlockKey: string }

test('a swarm update turns autolock on and off, and a rotation changes the key', async () => {
  await using server = await startApi()
  assert.deepEqual(await keyOf(server), { UnlockKey: '' })
  assert.equal(await update(server, {}, '&rotateManagerUnlockKey=true'), 200)
  assert.deepEqual(await keyOf(server), { UnlockKey: '' }, 'nothing to rotate')
  assert.equal(await update(server, { EncryptionConfig: { AutoLockManagers: true } }), 200)
  const first = await keyOf(server)
  assert.match(first.UnlockKey, /^SWMKEY-1-\S{43}$/)
  assert.equal((await swarmOf(server)).Spec.EncryptionConfig.AutoLockManagers, true)
  assert.equal(await update(server, {}), 200)
  assert.deepEqual(await keyOf(server), first, 'an unchanged spec keeps the key')
  assert.equal(await update(server, {}, '&rotateManagerUnlockKey=true'), 200)
  const second = await keyOf(server)
  assert.match(second.UnlockKey, /^SWMKEY-1-\S{43}$/)
  assert.notDeepEqual(second, first)
  const { text } = await server.call('GET', '/swarm')
  assert.equal(text.includes('SWMKEY'), false, 'GET /swarm does not contain the key')
  assert.equal(await update(server, { EncryptionConfig: { AutoLockManagers: 'yes' } }), 400)
  assert.equal(await update(server, { EncryptionConfig: { AutoLockManagers: false } }), 200)
  assert.deepEqual(await keyOf(server), { UnlockKey: '' })
  assert.equal((await server.call('POST', '/swarm/unlock', second)).status, 409)
})

test('meshctl turns autolock on and off, and shows and rotates the unlock key', async () => {
  await using server = await startApi()
  const run = (...args: string[]) => meshctl(server.socketPath, ['swarm', ...args])
  assert.match((await run('unlock-key')).err, /no unlock key is set/)
  assert.equal((await run('update')).code, 2)
  assert.equal((await run('update', '--autolock=maybe')).code, 2)
  const on = await run('update', '--autolock=true')
  const { UnlockKey: first } = await keyOf(server)
  assert.equal(/Swarm updated\.[^]*(SWMKEY-1-\S+)\n/.exec(on.out)?.[1], first)
  assert.equal((await run('unlock-key', '-q')).out, `${first}\n`)
  const rotated = await run('unlock-key', '--rotate', '-q')
  assert.equal(rotated.out, `${(await keyOf(server)).UnlockKey}\n`)
  assert.notEqual(rotated.out, `${first}\n`)
  assert.equal((await run('unlock')).code, 4)
  assert.equal((await run('update', '--autolock=false')).out, 'Swarm updated.\n')
})

test('a locked node serves only the system endpoints and unlock', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'mesh-locked-'))
  const socketPath = join(directory, 'meshd.sock')
  const tried: string[] = []
  const unlock = (key: string): boolean => tried.push(key) > 0 && key === 'right'
  const server = createServer(inactiveApi(lockedNode(unlock)))
  await new Promise<void>((resolve) => server.listen(socketPath, resolve))
  try {
    const call = (method: string, path: string, body?: unknown) =>
      callApi(socketPath, { method, path, body })
    assert.equal((await call('GET', '/v1.41/_ping')).text, 'OK')
    assert.equal((await call('GET', '/version')).status, 200)
    const version = await meshctl(socketPath, ['version', '-f', '{{.Server.Version}}'])
    assert.deepEqual([version.out, version.err], [`${productVersion}\n`, ''])
    const info = (await call('GET', '/v1.41/info')).json as { Swarm: { LocalNodeState: string } }
    assert.equal(info.Swarm.LocalNodeState, 'locked')
    for (const path of ['/swarm', '/nodes', '/services', '/mesh/snapshot', '/swarm/unlockkey']) {
      const { status, text } = await call('GET', path)
      assert.equal(status, 503, path)
      assert.match(text, /needs to be unlocked/)
    }
    assert.equal((await call('POST', '/swarm/unlock', { UnlockKey: 7 })).status, 400)
    const wrong = await meshctl(socketPath, ['swarm', 'unlock'], { secret: 'wrong' })
    assert.match(wrong.err, /invalid key provided/)
    const right = await meshctl(socketPath, ['swarm', 'unlock'], { secret: 'right' })
    assert.equal(right.code, 0)
    assert.deepEqual(tried, ['wrong', 'right'])
  } finally {
    server.closeAllConnections()
    server.close()
    await rm(directory, { recursive: true })
  }
})
