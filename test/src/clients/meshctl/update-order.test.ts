import assert from 'node:assert/strict'
import { test } from 'node:test'
import { serviceByName } from '#model/service.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

test('a site that gets a writable mount does not stay start-first unasked', async () => {
  await using server = await startApi()
  const run = (command: string, input = '') =>
    meshctl(server.socketPath, command.split(' '), { input })
  const deploy = (volumes: string[]) => {
    const web = { image: 'i', volumes, deploy: { labels: { 'mesh.route': 'a.test:80' } } }
    return run('stack deploy -d -c - s', JSON.stringify({ services: { web } }))
  }
  const orders = () => {
    const { Spec } = serviceByName(server.mesh.view().catalog, 's_web')?.body ?? assert.fail()
    return [Spec.UpdateConfig?.Order, Spec.RollbackConfig?.Order]
  }

  await deploy([])
  await deploy(['/srv:/d'])
  assert.deepEqual(orders(), [undefined, undefined])

  await deploy([])
  const update = 'service update -d s_web --mount-add source=data,target=/d'
  const refused = await run(update)
  assert.equal(refused.code, 2)
  assert.match(refused.err, /needs --update-order\nwhy: .* write to data/)
  assert.equal((await run(`${update},readonly`)).code, 0)
  assert.deepEqual(orders(), ['start-first', 'start-first'])

  assert.equal((await run(`${update} --update-order stop-first`)).code, 0)
  assert.deepEqual(orders(), ['stop-first', 'stop-first'])

  for (const [command, rollbackOrder] of [
    [update, 'stop-first'],
    [`${update} --rollback-order start-first`, 'start-first'],
  ] as const) {
    await deploy([])
    await run('service update -d s_web --update-order stop-first')
    assert.equal((await run(command)).code, 0)
    assert.deepEqual(orders(), ['stop-first', rollbackOrder])
  }
})
