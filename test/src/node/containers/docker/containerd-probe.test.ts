import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { createServer as createHttp2Server } from 'node:http2'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  hasLostContainerd,
  isContainerdResponding,
} from '#node/containers/docker/containerd-probe.ts'
import { parseDockerdSettings } from '#node/containers/dockerd-settings.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('containerd responds only if the first socket that accepts also writes', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'containerd-'))
  const pathOf = (name: string): string => join(folder.path, name)
  await using live = createHttp2Server().listen(pathOf('live'))
  await using hung = createServer().listen(pathOf('hung'))
  live.on('sessionError', () => {})
  const clock = new FakeClock()
  const probe = (...names: string[]) => isContainerdResponding(names.map(pathOf), clock)
  assert.equal(await probe('missing', 'live'), true)
  assert.equal(await probe('missing'), false)
  const result = probe('hung', 'live')
  await once(hung, 'connection')
  await clock.run(500)
  assert.equal(await result, false)
})

const socketsOf = (args: string[], file = '') => parseDockerdSettings(args, file).containerdSockets

test("containerd's socket follows from the settings of dockerd", () => {
  assert.deepEqual(socketsOf(['--containerd=/run/c.sock']), ['/run/c.sock'])
  assert.deepEqual(socketsOf([], '{"exec-root":"/run/d"}'), [
    '/run/d/containerd/containerd.sock',
    '/run/containerd/containerd.sock',
  ])
})

const isLost = (ID: string, isResponding: boolean) =>
  hasLostContainerd({ ContainerdCommit: { ID } }, async () => isResponding)

test('containerd is lost only if the engine says so and no socket responds', async () => {
  assert.equal(await isLost('N/A', false), true)
  assert.equal(await isLost('N/A', true), false)
  assert.equal(await isLost('', false), false)
})
