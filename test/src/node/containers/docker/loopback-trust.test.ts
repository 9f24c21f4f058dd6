import assert from 'node:assert/strict'
import { mkdtempDisposableSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type Docker from 'dockerode'
import type { PushedImageSource } from '#node/containers/container-engine.ts'
import { DockerCalls } from '#node/containers/docker/calls.ts'
import { trustLoopback } from '#node/containers/docker/loopback-trust.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const source: PushedImageSource = {
  local: '127.0.0.1:62377/app@sha256:1',
  registryAuth: '',
  failure: () => null,
  enableTls: () => ({ registry: '127.0.0.1:62377', name: 'meshd-n1', pem: 'the CA' }),
}

/** Prepares a pull by an engine that has these insecure ranges, and `root` as its file system. */
function prepare(root: string, InsecureRegistryCIDRs: string[] | null): Promise<void> {
  const docker = { info: async () => ({ RegistryConfig: { InsecureRegistryCIDRs } }) } as Docker
  return trustLoopback(source, new DockerCalls(docker, new FakeClock()), { root: async () => root })
}

const newRoot = () => mkdtempDisposableSync(join(tmpdir(), 'meshd-trust-'))

test('an engine that accepts plain HTTP on loopback gets no file', async () => {
  using root = newRoot()
  await prepare(root.path, ['::1/128', '127.0.0.0/8'])
  assert.deepEqual(readdirSync(root.path), [])
})

test('any other engine gets the CA, also in concurrent pulls', async () => {
  for (const ranges of [['10.0.0.0/24', '::1/128'], [], null]) {
    using root = newRoot()
    await Promise.all([prepare(root.path, ranges), prepare(root.path, ranges)])
    const folder = join(root.path, 'etc/docker/certs.d/127.0.0.1:62377')
    assert.deepEqual(readdirSync(folder), ['meshd-n1.crt'])
    assert.equal(readFileSync(join(folder, 'meshd-n1.crt'), 'utf8'), 'the CA')
  }
})

test('if the CA cannot be written, the error names the setting and the file', async () => {
  using root = newRoot()
  writeFileSync(join(root.path, 'etc'), '')
  await assert.rejects(
    prepare(root.path, []),
    /insecure-registries.*127\.0\.0\.0\/8.*meshd-n1\.crt/,
  )
})
