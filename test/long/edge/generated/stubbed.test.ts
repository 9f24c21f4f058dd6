// Gives generated set-ups to a real Traefik and a real ingress worker, without an engine.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtemp, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { parseQuestion } from '#ingress/explain/dry-request.ts'
import { explainRequest } from '#ingress/explain/explain-request.ts'
import type { RouteExplanation } from '#model/responses/route-explanation.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { testCertificate, testCredentials } from '#test/src/ingress/entry-point/test-certificate.ts'
import { TestNode } from '#test/src/ingress/test-node.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { taskPort } from '#test/src/model/edge/label-cases.ts'
import type { ProxyAddress } from '#test/src/model/edge/probe.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { eventually } from '#test/support/eventually.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { startTraefikOn } from '../traefik-swarm.ts'
import { compareSetups } from './comparison.ts'
import { differenceCases } from './differences.ts'
import { ImportedCluster } from './imported-cluster.ts'
import { ProxyClient } from './proxy-client.ts'
import {
  generateSetup,
  loginPassword,
  networks,
  userName,
  type Setup,
  type Workload,
} from './setup.ts'
import { addressOf, resolverOf, StubEngine } from './stub-engine.ts'
import {
  dynamicFileOf,
  loginPath,
  markerProbe,
  markerStatus,
  providerFlags,
} from './traefik-config.ts'

const providers = ['swarm', 'docker'] as const
const maxWorkloads = 6
const loopback = '127.0.0.1'
const loginAuthorization = `Basic ${btoa(`${userName}:${loginPassword}`)}`

// Without a default certificate, Traefik generates an RSA key at every reload.
const { chainPem: certFile, keyPem: keyFile } = testCertificate('default', 'default.invalid')
const tls = { stores: { default: { defaultCertificate: { certFile, keyFile } } } }

/** The workloads of the current set-up, by `host:port`. */
const workloadAt = new Map<string, Workload>()

async function startTask(host: string): Promise<void> {
  const server = createServer({ keepAliveTimeout: 0 }, ({ url, headers }, response) => {
    const { name = 'private', admits = true } = workloadAt.get(`${host}:${taskPort}`) ?? {}
    const isAdmitted = admits || headers.authorization === loginAuthorization
    response.writeHead(url === loginPath && !isAdmitted ? 401 : 200).end(name)
  })
  await once(server.listen(taskPort, host), 'listening')
  after(() => server.close().closeAllConnections())
}

function clientOf(proxy: ProxyAddress): ProxyClient {
  const client = new ProxyClient(proxy)
  after(() => client[Symbol.dispose]())
  return client
}

/** Starts a Traefik, and returns the function that gives it a set-up. */
async function startTraefik(isExposedByDefault: boolean) {
  const dir = await mkdtemp(join(tmpdir(), 'generated-'))
  after(() => rm(dir, { recursive: true }))
  const file = join(dir, 'dynamic.yml')
  await writeFile(file, '')
  const engine = new StubEngine()
  const flags = providerFlags(providers, isExposedByDefault, file)
  const client = clientOf(
    await startTraefikOn((...call) => engine.answer(...call), providers, flags),
  )

  return async (setup: Setup): Promise<ProxyClient> => {
    const marker = `marker${setup.seed}`
    const markers = providers.map((name) => `${marker}@${name}`)
    engine.load(setup, marker)
    const dynamic = JSON.parse(dynamicFileOf(setup, markers, resolverOf(setup))) as object
    await writeFile(`${file}.new`, JSON.stringify({ ...dynamic, tls }))
    await rename(`${file}.new`, file)
    await eventually(async () => assert.equal(await client.ask(markerProbe(setup)), markerStatus))
    return client
  }
}

function explain(table: RouteTable, URL: string): RouteExplanation {
  const request = parseQuestion({ URL, Client: loopback })
  assert.ok(typeof request !== 'string')
  const { Upstream, ...explanation } = explainRequest(table, request)
  if (Upstream === undefined) return explanation
  const Tasks = Upstream.Tasks.map((one) => {
    const address = table.localTasks.find(({ task }) => task === one.ID)?.targets[taskPort]
    return { ...one, Name: workloadAt.get(address ?? '')?.name ?? one.Name }
  })
  return { ...explanation, Upstream: { ...Upstream, Tasks } }
}

// The task on 127.0.0.1 is a private program of the host.
await startTask(loopback)
for (let at = 0; at < maxWorkloads; at++) {
  for (const network of networks) await startTask(addressOf(at, network))
}

// `exposedByDefault` is static, so each value needs a Traefik of its own.
const loadExposing = await startTraefik(true)
const loadOptIn = await startTraefik(false)

const address = { host: loopback, web: await freePort(), websecure: await freePort() }
const edge = clientOf(address)
const node = new TestNode(await new TestCluster().member(), {
  address: loopback,
  port: await freePort(),
})
node.worker.receive({ kind: 'edge-credentials', version: 1, credentials: testCredentials() })
node.listen(
  [address.web, address.websecure].map((port) => ({ protocol: 'tcp', host: loopback, port })),
)
after(() => node.worker.stop())

test('the edge serves and refuses what Traefik does, in generated set-ups', async (t) => {
  let version = 0
  await compareSetups(t, 280, async (seed) => {
    // A third has only stacks, a third only projects, and the rest may have both.
    const setup = generateSetup(
      seed,
      providers.filter((_, at) => at !== seed % 3),
    )
    for (const [at, one] of setup.workloads.entries()) {
      for (const name of networks) workloadAt.set(`${addressOf(at, name)}:${taskPort}`, one)
    }

    const cluster = new ImportedCluster(setup, node.id)
    const load = setup.isExposedByDefault ? loadExposing : loadOptIn
    const [traefik] = await Promise.all([load(setup), cluster.move(address)])
    const derived = deriveRoutes({ view: cluster.view, self: node.id, version: ++version })
    // No overlay exists here, so tasks are dialled at their loopback addresses.
    const localTasks = derived.localTasks.map(({ edgeHost: _overlay, ...task }) => task)
    const table = { ...derived, localTasks }
    node.worker.receive({ kind: 'routes', table })
    return {
      setup,
      traefik,
      edge,
      explain: (url) => explain(table, url),
      namesRisk: (route, name) => cluster.namesRisk(route, name),
    }
  })
})

test('the reference lists every difference', async () => {
  const reference = await readFile('docs/reference/routes.md', 'utf8')
  const unlisted = Object.values(differenceCases).filter((it) => !reference.includes(`| ${it} `))
  assert.deepEqual(unlisted, [])
})
