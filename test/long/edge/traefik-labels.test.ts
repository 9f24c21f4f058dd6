// Gives the labels of `label-cases.ts` to the Swarm provider of Traefik 3, through a stub of the
// Docker API. `test/src/model/edge/label-cases.test.ts` checks the same rows against meshd.
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { allCases, taskPort } from '#test/src/model/edge/label-cases.ts'
import { probe, startEchoTask } from '#test/src/model/edge/probe.ts'
import { waitFor } from '#test/support/eventually.ts'
import { startTraefik } from './traefik-swarm.ts'

const names = [
  ...new Set(['marker', 'proxy', ...allCases.flatMap(({ services }) => Object.keys(services))]),
]
const addressOf = (name: string): string => `127.0.77.${names.indexOf(name) + 1}`
const tasks = await Promise.all(names.map((name) => startEchoTask(name, addressOf(name), taskPort)))
const traefik = await startTraefik(addressOf)
const { proxy } = traefik
after(() => {
  for (const server of tasks) server.close().closeAllConnections()
})

for (const [at, { name, services, probes, shows }] of allCases.entries()) {
  test(`Traefik: ${name}`, async () => {
    // The marker shows that Traefik has loaded this case.
    const rule = `Host(\`case${at}.marker\`)`
    traefik.deploy({ ...services, marker: { 'r.marker.rule': rule, 'r.marker.priority': '1000' } })
    await waitFor(
      'the labels are loaded',
      async () => (await probe(proxy, `http://case${at}.marker/`)) === 'marker',
    )
    for (const [url, outcome, expected = outcome] of probes) {
      if (expected !== null) assert.equal(await probe(proxy, url, shows), String(expected), url)
    }
  })
}

// `test/e2e/stacks/edge-scenarios.ts` shows the same for meshd, on real engines.
for (const provider of ['swarm', 'docker']) {
  test(`Traefik: traefik.${provider}.network chooses the address of the task`, async () => {
    const labels = {
      'r.n.rule': `Host(\`${provider}.test\`)`,
      [`traefik.${provider}.network`]: 'proxy',
    }
    traefik.deploy({ a: labels })
    await waitFor(
      'it dials on that network',
      async () => (await probe(proxy, `http://${provider}.test/`)) === 'proxy',
    )
  })
}
