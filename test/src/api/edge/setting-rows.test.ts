// What is derived from the table of the edge's settings, against the API of a fake cluster.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { updateOptions } from '#clients/meshctl/edge/settings-flags.ts'
import { edgeSettingRows, plainSettingsOf } from '#model/edge/setting-rows.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'

const outputOf = async (api: ApiServer, ...args: string[]): Promise<string> =>
  (await succeeded(meshctl(api.socketPath, args))).out.trim()

test('edge update declares the flag of every row', () => {
  const declared = updateOptions().map((option) => option.name())
  for (const { flag } of Object.values(edgeSettingRows)) {
    if (flag !== null) assert.ok(declared.includes(flag), flag)
  }
})

test('a template of edge inspect can name a setting that is absent', async () => {
  await using api = await startApi()
  const format = '{{json .Fallback}} {{json .AccessLogFormat}}'
  assert.equal(await outputOf(api, 'edge', 'inspect', '-f', format), 'null null')
})

test('the flag of each plain setting changes its key and its row in cluster settings', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const texts: Readonly<Record<string, string>> = {
    DefaultRule: 'Host(`a.test`)',
  }
  const cases = [
    ...plainSettingsOf('switch').map((setting) => ({ ...setting, value: 'true' })),
    ...plainSettingsOf('text').map((setting) => ({
      ...setting,
      value: texts[setting.key] ?? 'web',
    })),
  ]
  await outputOf(api, 'edge', 'update', ...cases.map(({ flag, value }) => `--${flag}=${value}`))

  const rows = await outputOf(api, 'cluster', 'settings', '--format', '{{.Name}}={{.Value}}')
  for (const { key, flag, value } of cases) {
    assert.equal(await outputOf(api, 'edge', 'inspect', '-f', `{{.${key}}}`), value)
    assert.ok(rows.split('\n').includes(`${flag}=${value}`), flag)
  }
})

test('services are exposed by default only with a limit, or if the operator lifts it', async () => {
  await using api = await startApi()
  const update = (flags: string) => meshctl(api.socketPath, `edge update ${flags}`.split(' '))
  const refusal = /exposed-by-default needs a network.*--services-opt network=NAME/s
  assert.match((await update('--services-opt exposed-by-default=true')).err, refusal)
  await succeeded(update('--services-opt exposed-by-default=true --services-opt network=proxy'))
  assert.match((await update('--services-opt network=none')).err, refusal)
  await succeeded(update('--services-opt network=none --reach-add unlimited'))
})
