// Gives the labels of `label-cases.ts` to the Swarm provider of Traefik 3, through a stub of the
// Docker API. `test/src/edge/label-cases.test.ts` checks the same rows against meshd.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after, test } from 'node:test'
import { allCases, labelsOf, taskPort, type ServiceLabels } from '../../src/edge/label-cases.ts'
import { probe, startEchoTask } from '../../src/edge/probe.ts'
import { freePort } from '../../src/ingress/test-tasks.ts'
import { condaProgram } from '../../support/conda-program.ts'
import { waitFor } from '../../support/eventually.ts'

const names = [...new Set(['marker', ...allCases.flatMap(({ services }) => Object.keys(services))])]
const addressOf = (name: string): string => `127.0.77.${names.indexOf(name) + 1}`
let deployed: ServiceLabels = {}

function respond({ pathname, searchParams }: URL): unknown {
  if (pathname.endsWith('/networks'))
    return [{ Id: 'net', Name: 'net', Scope: 'swarm', Driver: 'overlay' }]
  if (pathname.endsWith('/services')) {
    return Object.entries(deployed).map(([Name, short]) => ({
      ID: Name,
      Spec: { Name, Labels: labelsOf(Name, short), EndpointSpec: { Mode: 'vip' } },
      Endpoint: { VirtualIPs: [{ NetworkID: 'net', Addr: '127.0.77.254/24' }] },
    }))
  }
  if (!pathname.endsWith('/tasks')) return { Version: '28.0.0', ApiVersion: '1.47' }
  const filters = JSON.parse(searchParams.get('filters') ?? '') as { service: object }
  const [name = ''] = Object.keys(filters.service)
  const NetworksAttachments = [{ Network: { ID: 'net' }, Addresses: [`${addressOf(name)}/24`] }]
  return [{ ID: `task-${name}`, Slot: 1, Status: { State: 'running' }, NetworksAttachments }]
}

const docker = createServer((request, response) => {
  response.writeHead(200, { 'content-type': 'application/json', 'api-version': '1.47' })
  response.end(JSON.stringify(respond(new URL(request.url ?? '', 'http://docker'))))
})
await once(docker.listen(0, '127.0.0.1'), 'listening')
const tasks = await Promise.all(names.map((name) => startEchoTask(name, addressOf(name), taskPort)))
const proxy = { host: '127.0.0.1', web: await freePort(), websecure: await freePort() }
const traefik = spawn(
  await condaProgram('traefik'),
  [
    `--entryPoints.web.address=${proxy.host}:${proxy.web}`,
    `--entryPoints.websecure.address=${proxy.host}:${proxy.websecure}`,
    `--providers.swarm.endpoint=tcp://127.0.0.1:${(docker.address() as AddressInfo).port}`,
    '--providers.swarm.exposedByDefault=false',
    '--providers.swarm.refreshSeconds=100ms',
    '--providers.providersThrottleDuration=10ms',
    '--global.checkNewVersion=false',
  ],
  { stdio: 'ignore' },
)
after(() => {
  traefik.kill('SIGKILL')
  for (const server of [docker, ...tasks]) server.close().closeAllConnections()
})

for (const [at, { name, services, probes, shows }] of allCases.entries()) {
  test(`Traefik: ${name}`, async () => {
    // The marker shows that Traefik has loaded this case.
    const rule = `Host(\`case${at}.marker\`)`
    deployed = { ...services, marker: { 'r.marker.rule': rule, 'r.marker.priority': '1000' } }
    await waitFor(
      'the labels are loaded',
      async () => (await probe(proxy, `http://case${at}.marker/`)) === 'marker',
    )
    for (const [url, outcome, expected = outcome] of probes) {
      if (expected !== null) assert.equal(await probe(proxy, url, shows), String(expected), url)
    }
  })
}
