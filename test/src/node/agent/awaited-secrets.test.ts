import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog as log } from '#mesh/base/log.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import { SecretsDir } from '#node/agent/secrets-dir.ts'
import { engineFault } from '#node/containers/engine-fault.ts'
import { AgentFixture } from './agent-fixture.ts'

test('a task of a restarted worker waits until a manager has sent its secret', async () => {
  const fixture: AgentFixture = new AgentFixture(undefined, {
    secrets: {
      check: async () => '',
      prune: async () => {},
      async deliver(request) {
        if (fixture.isCatalogCurrent) return request
        throw engineFault('engine/data-missing', 'secret key has not arrived')
      },
    },
  })
  fixture.isCatalogCurrent = false
  await fixture.start()
  const Secrets = [{ SecretID: 'key', SecretName: 'key', File: { Name: 'key' } }]
  await fixture.assign('t1', { Spec: { ContainerSpec: { Image: 'nginx', Secrets } } })
  await fixture.clock.run(60_000)

  fixture.isCatalogCurrent = true
  await fixture.update()
  await fixture.clock.run(5000)
  assert.equal(fixture.task('t1')?.state, 'running')
})

test('a silent engine gives no verdict on the folder for secrets', async () => {
  const engine = { describe: () => Promise.reject(engineFault('engine/unreachable', 'timeout')) }
  const options = { parent: '/dev/shm', node: 'n1', engine, catalog: () => Catalog.empty, log }
  assert.equal(await new SecretsDir({ ...options, readBlob: () => assert.fail() }).check(), null)
})
