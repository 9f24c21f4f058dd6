// A cluster of 60 services in 13 stacks, with routes, calls and traffic. It has the real API on a
// `FakeMesh`, and starts no process.
import assert from 'node:assert/strict'
import { Agent } from 'node:http'
import { connect } from 'node:net'
import { HttpCounters } from '#ingress/stats/counters.ts'
import { emptyCallRecord, type RecordedCall } from '#model/calls/call-record.ts'
import type { TaskRecord } from '#model/observed.ts'
import { namespaceLabel } from '#model/docker.ts'
import { serviceByName, servicesOf } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { IngressCounters } from '#node/usage/ingress-counters.ts'
import { TrafficRecorder } from '#node/usage/traffic-recorder.ts'
import { startApi, type ApiServer } from '../api-server.ts'
import { FakeClock } from '../fakes/fake-clock.ts'
import { IngressTotals } from '../ingress-totals.ts'

interface SampleService {
  /** `HOST[/PREFIX]`, where the host lacks `.example.com`. */
  readonly route?: string
  readonly isGuarded?: true
  readonly publish?: number
  readonly port?: number
  readonly replicas?: number
  /** Requests per second on each node. */
  readonly rate?: number
  /** The services that it calls. A name without a stack is in its own stack. */
  readonly calls?: string
  /** The label `mesh.callers`. */
  readonly allow?: string
}

const db = { port: 5432 }
const cache = { port: 6379 }

const stacks: Readonly<Record<string, Readonly<Record<string, SampleService>>>> = {
  analytics: { web: { route: 'stats', rate: 9, calls: 'db events' }, db, events: { port: 8123 } },
  auth: { login: { route: 'login', rate: 4, calls: 'ldap cache' }, ldap: { port: 389 }, cache },
  billing: {
    api: { route: 'pay', rate: 1, replicas: 2, calls: 'db pdf mail_smtp' },
    invoices: { calls: 'db pdf' },
    pdf: {},
    db,
  },
  blog: { web: { route: 'blog', rate: 6, replicas: 2, calls: 'db cache' }, db, cache },
  chat: {
    web: { route: 'chat', rate: 2 },
    server: { route: 'chat/api', rate: 12, calls: 'db push auth_ldap' },
    push: { calls: 'server' },
    turn: { publish: 3478 },
    db,
  },
  cloud: {
    web: { route: 'cloud', rate: 5, calls: 'app' },
    app: { port: 9000, calls: 'db cache office' },
    cron: { calls: 'db cache' },
    office: {},
    db,
    cache,
  },
  git: {
    server: { route: 'git', publish: 2222, rate: 3, calls: 'db auth_ldap' },
    registry: { route: 'registry', isGuarded: true, rate: 1 },
    runner: { replicas: 3, calls: 'server registry' },
    db,
  },
  mail: {
    web: { route: 'mail', rate: 1, calls: 'imap smtp' },
    smtp: { publish: 25, port: 25, calls: 'spam' },
    imap: { publish: 993, port: 143 },
    spam: {},
  },
  monitoring: {
    grafana: { route: 'grafana', isGuarded: true, rate: 2, calls: 'prometheus loki' },
    prometheus: { calls: 'alerts exporter shop_api billing_api chat_server git_server auth_login' },
    collector: { replicas: 3, calls: 'loki' },
    exporter: { replicas: 3 },
    alerts: {},
    loki: {},
  },
  photos: {
    server: { route: 'photos', rate: 7, calls: 'db cache learning' },
    learning: {},
    db,
    cache,
  },
  shop: {
    web: { route: 'shop', rate: 40, replicas: 3, calls: 'api' },
    admin: { route: 'shop/admin', isGuarded: true, rate: 1, calls: 'api' },
    api: { route: 'api', rate: 25, replicas: 3, calls: 'db cache search queue billing_api' },
    images: { route: 'images', rate: 60, calls: 'storage' },
    worker: { replicas: 2, calls: 'db queue mail_smtp' },
    search: { port: 9200 },
    queue: { port: 5672 },
    storage: { port: 9000 },
    db: { ...db, allow: 'stack/shop' },
    cache,
  },
  tools: {
    status: { route: 'status' },
    backup: {},
    cleanup: {},
    'dependency-update-scheduler': {},
    dns: {},
  },
  wiki: { web: { route: 'wiki', rate: 2, calls: 'db search' }, search: { port: 9200 }, db },
}

const samples = Object.entries(stacks).flatMap(([stack, services]) =>
  Object.entries(services).map(([name, it]) => ({ ...it, stack, name: `${stack}_${name}` })),
)
type Sample = (typeof samples)[number]

const readyTask: Omit<TaskRecord, 'service'> = {
  generation: 1,
  state: 'running',
  at: new Date().toISOString(),
  message: 'started',
  err: '',
  containerId: '',
  exitCode: null,
  pid: 1,
  serving: true,
  draining: false,
  targets: { 80: '127.0.0.1:80' },
}

/** The API of three nodes, which all report the same figures. */
export interface SampleCluster extends ApiServer {
  /** Creates the services of these stacks, by default of all. `shop_db` refuses `blog_web`. */
  deploy(stackNames?: readonly string[]): Promise<void>
  /** Records traffic, in which the service `failing` answers 503. The rates stay until the next call. */
  serve(options?: { readonly seconds?: number; readonly failing?: string }): void
}

/** Starts the cluster, without services. */
export async function startSampleCluster(): Promise<SampleCluster> {
  const clock = new FakeClock()
  const view = () => api.mesh.view()
  const reports = new IngressCounters(clock)
  const traffic = new TrafficRecorder({ clock, counters: reports, view })
  const ingress = new IngressTotals()
  const routes = new Map<string, HttpCounters>()
  const deriver = new RouteDeriver()
  const agent = Object.assign(new Agent(), { createConnection: () => connect(api.socketPath) })
  const api: ApiServer = await startApi({
    traffic,
    routeTable: () => deriver.derive({ view: view(), self: api.mesh.self, version: 1 }),
    readCalls: () => Promise.resolve({ ...emptyCallRecord(Date.now()), calls: listCalls() }),
    dialApi: () => ({ target: 'http://localhost', agent }),
  })

  const post = async (path: string, body: object): Promise<void> => {
    const { status, text } = await api.call('POST', path, body)
    assert.ok(status < 300, text)
  }
  await post('/mesh/edge', { Enabled: true })
  await post('/networks/create', { Name: 'apps', Driver: 'overlay' })

  const deploy: SampleCluster['deploy'] = async (stackNames = Object.keys(stacks)) => {
    for (const sample of samples) {
      const isNew = serviceByName(view().catalog, sample.name) === undefined
      if (isNew && stackNames.includes(sample.stack)) await post('/services/create', specOf(sample))
    }

    const { catalog } = view()
    for (const { id: service } of servicesOf(catalog)) {
      for (const { id, node } of tasksOfService(catalog, service)) {
        if (node === null) continue
        api.mesh.taskRecords.getOrInsert(node, new Map()).set(id, { ...readyTask, service })
      }
    }
  }

  const serve: SampleCluster['serve'] = ({ seconds = 15, failing = 'wiki_web' } = {}) => {
    const { catalog } = view()
    for (let second = 0; second < seconds; second++) {
      for (const { name, rate = 0 } of samples) {
        const id = serviceByName(catalog, name)?.id
        if (id === undefined || rate === 0) continue
        const tasks = tasksOfService(catalog, id)
        const answer = { status: name === failing ? 503 : 200, latencyMs: 200 / rate }
        ingress.serve(`${id}/edge/80`, tasks[second % tasks.length]?.id ?? '', rate, answer)
        routes.set(name, ingress.http(`${id}/edge/80`))
      }
      clock.advance(1000)
      const counts = [...routes].map(([id, counters]) => ({
        ...counters.snapshot(id),
        errors: counters.statusClasses[5] ?? 0,
      }))
      reports.record(ingress, { ...ingress.report(), routes: counts })
    }
  }
  return { ...api, deploy, serve }
}

function specOf(sample: Sample): object {
  const { name, stack, publish, allow, replicas = 1 } = sample
  return {
    Name: name,
    Labels: {
      [namespaceLabel]: stack,
      ...routeLabelsOf(sample),
      ...(allow && { 'mesh.callers': allow }),
    },
    TaskTemplate: {
      ContainerSpec: { Image: `${name.replace('_', '/')}:1` },
      Networks: [{ Target: 'apps' }],
    },
    Mode: { Replicated: { Replicas: replicas } },
    EndpointSpec: { Ports: publish ? [{ PublishedPort: publish, TargetPort: publish }] : [] },
  }
}

function routeLabelsOf({ name, route, isGuarded }: Sample): Record<string, string> {
  if (route === undefined) return {}
  const [host, prefix] = route.split('/')
  const router = `traefik.http.routers.${name}`
  return {
    'traefik.enable': 'true',
    [`${router}.rule`]: `Host(\`${host}.example.com\`)${prefix ? ` && PathPrefix(\`/${prefix}\`)` : ''}`,
    [`${router}.entrypoints`]: 'websecure',
    [`${router}.tls`]: 'true',
    [`traefik.http.services.${name}.loadbalancer.server.port`]: '80',
    ...(isGuarded && {
      [`${router}.middlewares`]: `${name}-office`,
      [`traefik.http.middlewares.${name}-office.ipallowlist.sourcerange`]: '192.0.2.0/24',
    }),
  }
}

const callOf = (from: string, to: string): RecordedCall => ({
  network: 'apps',
  from,
  isFromContainer: false,
  to,
  protocol: 'tcp',
  port: samples.find(({ name }) => name === to)?.port ?? 80,
  isRefused: false,
  tries: 0,
  lastAtMs: Date.now(),
})

const listCalls = (): RecordedCall[] => [
  ...samples.flatMap(({ name, stack, calls }) =>
    (calls?.split(' ') ?? []).map((to) => callOf(name, to.includes('_') ? to : `${stack}_${to}`)),
  ),
  { ...callOf('blog_web', 'shop_db'), isRefused: true, tries: 4 },
]
