import assert from 'node:assert/strict'
import { test } from 'node:test'
import { load, specOf, withService, type CaseOptions } from './fixture.ts'

const site = (deployKeys = ''): string =>
  `deploy: {labels: {mesh.route: "a.test:80"}, ${deployKeys}}`

/** Returns the order and the failure action of an update, and the order of a rollback. */
function settingsOf(keys: string, options?: CaseOptions): string {
  const { UpdateConfig, RollbackConfig } = specOf(
    load(withService(keys, 'volumes: {data: {}}'), options),
  )
  return [UpdateConfig?.Order, UpdateConfig?.FailureAction, RollbackConfig?.Order]
    .map((it) => it ?? '-')
    .join(' ')
}

const safe = 'start-first rollback start-first'
const unset = '- - -'

const cases = [
  ['a site', site(), safe],
  ['a site with other settings', site('update_config: {monitor: 9s}'), safe],
  ['a site that is not restarted', `${site()}\nrestart: "no"`, safe],
  ['mounts without data', `${site()}\nvolumes: ["data:/d:ro", /tmp, "/a.sock:/a.sock"]`, safe],
  ['a device', `${site()}\ndevices: [/dev/ttyUSB0]`, 'stop-first rollback stop-first'],
  ['a volume', `${site()}\nvolumes: ["data:/d"]`, unset],
  ['a bind mount', `${site()}\nvolumes: ["/srv:/d"]`, unset],
  ["the host's network", `${site()}\nnetwork_mode: host`, unset],
  ['a job', site('mode: replicated-job'), unset],
  ["Traefik's labels", 'deploy: {labels: {traefik.enable: "true"}}', unset],
  ['an order', site('update_config: {order: stop-first}'), 'stop-first rollback stop-first'],
  ['an action', site('update_config: {failure_action: pause}'), 'start-first pause start-first'],
  [
    'a rollback order',
    site('rollback_config: {order: stop-first}'),
    'start-first rollback stop-first',
  ],
] as const

for (const [name, keys, expected] of cases) {
  test(`the update settings for ${name}`, () => assert.equal(settingsOf(keys), expected))
}

test("--compat swarm keeps Swarm's update settings", () => {
  assert.equal(settingsOf(site(), { isSwarmCompatible: true }), unset)
})
