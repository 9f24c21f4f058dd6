import assert from 'node:assert/strict'
import { mkdir, mkdtempDisposable, readdir, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { ContainerRequest } from '#node/containers/container-engine.ts'
import {
  ResolvConfFiles,
  resolvConfOf,
  withEngineDns,
  withOverlayDns,
} from '#node/containers/docker/resolv-conf.ts'
import { eventually } from '#test/support/eventually.ts'
import { containerRequest } from '../container-request.ts'

const addresses = { subnet: '10.0.3.0/24', gateway: '10.0.3.1', address: '10.0.3.5' }
const overlays = [{ id: 'net', name: 'net', isInternal: false, ...addresses }]
const request = (taskId: string, settings: ContainerRequest['settings'] = {}) =>
  containerRequest(taskId, { taskId, overlays, settings })

test("each DNS setting is the service's, or else the engine's, or else the host's", () => {
  const host = 'search host.test\noptions timeout:1 ndots:5\n'
  const engine = { servers: ['192.0.2.53'], search: ['engine.test'], options: ['ndots:2'] }
  const fileOf = (settings: ContainerRequest['settings'], dns: typeof engine) =>
    resolvConfOf(withEngineDns(request('a', settings), dns), host)
      ?.split('\n')
      .slice(1, 3)
  const none = { servers: [], search: [], options: [] }
  assert.deepEqual(fileOf({}, none), ['search host.test', 'options timeout:1 ndots:0'])
  assert.deepEqual(fileOf({}, engine), ['search engine.test', 'options ndots:2'])
  assert.deepEqual(fileOf({ DNSConfig: { Search: ['own.test'] } }, engine), [
    'search own.test',
    'options ndots:2',
  ])
})

const isReadOnly = (settings: ContainerRequest['settings']) =>
  withOverlayDns(request('a', settings), '/file').settings.Mounts?.[0]?.ReadOnly

test('the file is writable unless the root file system is read-only', () => {
  assert.deepEqual([isReadOnly({}), isReadOnly({ ReadOnly: true })], [false, true])
})

test('each task has its own file, which is removed when no container mounts it', async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'resolv-'))
  const folder = join(dir.path, 'resolv')
  await mkdir(folder)
  for (const name of ['adopted', 'orphan']) await writeFile(join(folder, name), '')
  const files = new ResolvConfFiles(dir.path)
  const create = (taskId: string) => files.withFile(request(taskId), undefined, async () => {})
  const expectFiles = (...names: string[]) =>
    eventually(async () => assert.deepEqual((await readdir(folder)).sort(), names))
  for (const taskId of ['failed', 'retried', 'running']) await create(taskId)
  const Mounts = ['adopted', 'running'].map((name) => ({ Source: join(folder, name) }))
  // The listing lacks the containers that are created while it is under way.
  await files.withFile(request('pending'), undefined, () =>
    files.removeUnused(async () => {
      await create('retried')
      return [{ Mounts }]
    }),
  )
  await create('last')
  await expectFiles('adopted', 'last', 'pending', 'retried', 'running')
  files.remove('running')
  await expectFiles('adopted', 'last', 'pending', 'retried')
})
