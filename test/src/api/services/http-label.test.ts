import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

test('mesh.http is refused where it cannot work, or would lead past a guard', async () => {
  await using api = await startApi()
  const run = (line: string) => meshctl(api.socketPath, line.split(' '))
  await run('network create back')
  const guarded = '--network back -l mesh.route.allow=192.0.2.7 --route'

  for (const [flags, expected] of [
    ['80/tcp;50051/grpc', /did you mean 80,50051\?/],
    ['2379/h2c', /did you mean 2379\?/],
    ['80,80', /different ports/],
    ['65536', /different ports/],
    ['80', /on no overlay network/],
    ['80 --network back --endpoint-mode dnsrr', /endpoint mode vip/],
    [`80 ${guarded} a.test:80`, /would open a guarded port.*mesh\.callers/s],
    [`80 ${guarded} a.test:80 -l mesh.callers=*`, /would open a guarded port/],
    [`80 ${guarded} a.test:80 -l mesh.callers=a,*:80`, /would open a guarded port/],
  ] as const) {
    const { code, err } = await run(`service create -d -l mesh.http=${flags} x`)
    assert.notEqual(code, 0)
    assert.match(err, expected)
  }

  for (const flags of [
    `81 --name a ${guarded} a.test:80`,
    `80 --name b ${guarded} b.test:80 -l mesh.callers=a,*:81`,
    '80 --name c --network back -l mesh.scale=1-3 -l mesh.scale.requests=5',
  ]) {
    const { code, err } = await run(`service create -d -l mesh.http=${flags} x`)
    assert.equal(code, 0, err)
  }
  assert.match((await run('service update -d --label-rm mesh.callers b')).err, /guarded port/)
})
