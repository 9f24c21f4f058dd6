import assert from 'node:assert/strict'
import { chmodSync, mkdtempDisposableSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { withFileAttributes } from '#clients/compose/stack/file-attributes.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import { servicesOf } from '#model/service.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { load, stackOf } from '../compose/fixture.ts'

const file = `
services:
  a:
    image: i
    secrets: [key, open, {source: key, target: chosen, mode: 0o444}]
    configs: [script]
secrets: {key: {file: key}, open: {file: open}}
configs: {script: {file: script}}`

test('a secret gets the owner and mode of a private file, unless it is deployed with 444', async () => {
  await using server = await startApi()
  using dir = mkdtempDisposableSync(join(tmpdir(), 'modes-'))
  const pathOf = (name: string): string => join(dir.path, name)
  writeFileSync(pathOf('compose.yaml'), file)
  for (const [name, mode] of Object.entries({ key: 0o600, open: 0o644, script: 0o755 })) {
    writeFileSync(pathOf(name), name)
    chmodSync(pathOf(name), mode)
  }
  const deploy = async (stack: string, ...flags: string[]): Promise<string[]> => {
    const args = ['stack', 'deploy', '-d', '-c', pathOf('compose.yaml'), ...flags, stack]
    await succeeded(meshctl(server.socketPath, args))
    const service = servicesOf(server.mesh.view().catalog).find(({ name }) => name === `${stack}_a`)
    return referencesOf(service?.template.settings ?? {})
      .map(({ file: it }) => `${it?.Name} ${it?.UID}:${it?.GID} ${it?.Mode?.toString(8)}`)
      .sort()
  }

  const { uid, gid } = statSync(pathOf('key'))
  const modes = ['chosen 0:0 444', `key ${uid}:${gid} 600`, 'open 0:0 444', 'script 0:0 555']
  assert.deepEqual(await deploy('new'), modes)
  const before = await deploy('old', '--compat', 'swarm')
  assert.ok(before.every((it) => it.endsWith(' 0:0 444')))
  assert.deepEqual(await deploy('old'), before)

  chmodSync(pathOf('key'), 0o644)
  assert.ok((await deploy('new')).includes('key 0:0 444'))
})

test('a private file of another machine leaves a secret as it is deployed', () => {
  const stack = stackOf(load('services: {a: {image: i, secrets: [k]}}\nsecrets: {k: {content: x}}'))
  const [service = assert.fail()] = stack.services
  const withData = (attributes: 'foreign' | { Mode: number }) => ({
    ...stack,
    data: stack.data.map((it) => ({ ...it, attributes })),
  })
  const { spec } = withFileAttributes(service, withData({ Mode: 0o600 }))
  assert.notDeepEqual(spec, service.spec)
  assert.deepEqual(withFileAttributes(service, withData('foreign'), spec).spec, spec)
  assert.deepEqual(withFileAttributes(service, withData('foreign')).spec, service.spec)
})
