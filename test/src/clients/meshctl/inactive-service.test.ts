import assert from 'node:assert/strict'
import { test } from 'node:test'
import { summarizeService } from '#api/watch/summaries.ts'
import { doctorContextOf } from '#manager/health/service-rules.ts'
import { serviceByName } from '#model/service.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

test('a service that a rollback has left out says why it is stopped, and nothing advises its start', async () => {
  await using api = await startApi()
  const run = async (line: string, input = '') => {
    const { out, err } = await meshctl(api.socketPath, line.split(' '), { input })
    return out + err
  }
  const service = { image: 'app', deploy: { update_config: { monitor: '1ns' } } }
  for (const services of [{ web: service }, { web: service, worker: service }]) {
    await run('stack deploy -c - s', JSON.stringify({ services }))
  }
  await run('stack rollback --yes s')

  const why = 'release 3 has left it out'
  for (const line of ['service ls', 'stack services s']) {
    assert.match(await run(line), new RegExp(`s_worker .* 0/0 \\(stopped: ${why}\\)`))
  }
  assert.match(await run('service ps s_worker'), new RegExp(`^s_worker is stopped: ${why}$`, 'm'))
  assert.match(
    await run('service inspect --pretty s_worker'),
    new RegExp(`^Stopped:\t${why}$`, 'm'),
  )
  for (const verb of ['start', 'restart', 'wake']) {
    const text = await run(`service ${verb} s_worker`)
    assert.ok(text.includes(why) && !text.includes('service start'), text)
  }

  // The dashboard shows this summary.
  const view = api.mesh.view()
  const stored = view.catalog.get('service', serviceByName(view.catalog, 's_worker')?.id ?? '')
  const steps = summarizeService(stored ?? assert.fail(), doctorContextOf(view, 0))
  let step = steps.next()
  while (!step.done) step = steps.next()
  assert.deepEqual([step.value.Inactive, step.value.CanRollBack], [why, false])
})
