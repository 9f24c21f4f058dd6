import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ApiService } from '#model/responses/objects.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'

test('a variable may read the secrets that its service lists, and the spec keeps the template', async () => {
  await using api = await startApi()
  for (const Name of ['pw', 'other']) {
    await api.call('POST', '/secrets/create', { Name, Data: btoa('hunter2') })
  }
  const deploy = (keys: object) => {
    const services = { a: { image: 'i', secrets: ['pw'], ...keys } }
    const input = JSON.stringify({ services, secrets: { pw: { external: true } } })
    return meshctl(api.socketPath, ['stack', 'deploy', '-d', '-c', '-', 's'], { input })
  }

  const environment = { A: '{{secret "pw"}}', B: 'u:{{urlquery (secret "pw")}}@db' }
  await succeeded(deploy({ environment }))
  const { Spec } = (await api.call('GET', '/services/s_a')).json as ApiService
  assert.deepEqual(Spec.TaskTemplate.ContainerSpec.Env, [
    `A=${environment.A}`,
    `B=${environment.B}`,
  ])

  for (const [keys, message] of [
    [
      { environment: { A: '{{secret "other"}}' } },
      /environment: .*secret other is not among .*: pw/,
    ],
    [{ environment: { A: '{{secret pw}}' } }, /the value of A is not a valid template/],
    [{ environment: { A: '{{secrets "pw"}}' } }, /the value of A is not a valid template; /],
    [{ command: ['redis', '--pass={{secret "pw"}}'] }, /a command cannot read the secret pw/],
    [{ healthcheck: { test: 'ping {{ secret "pw" }}' } }, /a command cannot read the secret pw/],
    [{ hostname: '{{secret "pw"}}' }, /hostname: .*unknown field or function/],
  ] as const) {
    const { code, err } = await deploy(keys)
    assert.match(err, message)
    assert.notEqual(code, 0)
  }
  const removal = await meshctl(api.socketPath, [
    'service',
    'update',
    '-d',
    '--secret-rm=pw',
    's_a',
  ])
  assert.match(removal.err, /secret pw is not among .*: none/)
})
