import assert from 'node:assert/strict'
import { test } from 'node:test'
import { servicesOf } from '#model/service.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

test('a deploy notices a restart delay that is set to the default value', async (t) => {
  const server = await startApi()
  t.after(() => server[Symbol.asyncDispose]())
  for (const policy of [{}, { delay: '5s' }, {}]) {
    const input = JSON.stringify({
      services: { web: { image: 'i', deploy: { restart_policy: policy } } },
    })
    await meshctl(server.socketPath, 'stack deploy -d -c - s'.split(' '), { input })
    const [service] = servicesOf(server.mesh.view().catalog)
    assert.equal(service?.template.restart.isDefaultDelay, !('delay' in policy))
  }
})
