// The caches of the compiler must never show in its results.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { listWays } from '#model/access/list-ways.ts'
import { compileEdge, type CompiledEdge } from '#model/edge/compile.ts'
import { RivalIndex } from '#model/access/rival-index.ts'
import { coverageOf } from '#model/access/route-coverage.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { readDynamicFile } from '#model/edge/read/traefik/dynamic-file.ts'
import { namespaceLabel } from '#model/docker.ts'
import type { ServiceView } from '#model/service.ts'
import { firstSeed } from '#test/support/failed-seeds.ts'
import { compileViews, serviceWith } from './compile-labels.ts'
import { labelsOf } from './label-cases.ts'

interface Setup {
  readonly services: readonly ServiceView[]
  readonly settings: Partial<EdgeSettings>
}

/** Returns the current one of the options of a named choice. */
type Choose = <Option>(name: string, ...options: Option[]) => Option

const rulesFor = (name: string): string[] => [
  `Host(\`${name}.test\`)`,
  `Host(\`${name}.test\`) || Host(\`www.${name}.test\`)`,
  'Host(`a.test`) && PathPrefix(`/admin`)',
  'Host(`f.test`)',
  name === 'c' ? 'PathPrefix(`/`)' : 'HostRegexp(`^[ab].test$`)',
]

function serviceOf(name: string, choose: Choose): ServiceView {
  const labels = labelsOf(name, {
    [namespaceLabel]: choose(`${name} stack`, name, 'shared'),
    [`r.${name}.rule`]: choose(`${name} rule`, ...rulesFor(name)),
    [`r.${name}.middlewares`]: choose(`${name} guard`, '', 'guard@file'),
    [`s.${choose(`${name} backend`, name, 'a')}.loadbalancer.server.port`]: '8080',
  })
  return serviceWith(name, labels, { network: choose(`${name} network`, 'proxy', 'back') })
}

function fileOf(choose: Choose) {
  const router = (name: string) => ({
    rule: choose(`${name} rule`, ...rulesFor(name)),
    service: choose(`${name} backend`, 'app', 'a@swarm'),
    middlewares: choose(`${name} guard`, [], ['guard']),
    tls: choose(`${name} tls`, null, {}, { options: 'strict' }),
  })
  const url = choose('url', 'http://c:80', 'http://127.0.0.1:81', 'http://192.0.2.1')
  const guard = choose(
    'guard',
    { ipAllowList: { sourceRange: ['10.0.0.0/8'] } },
    { ipAllowList: { sourceRange: ['10.1.0.0/16'] } },
    { forwardAuth: { address: 'http://c/login' } },
    { compress: {} },
  )
  const strict = { clientAuth: { clientAuthType: 'RequireAnyClientCert' } }
  return {
    http: {
      routers: { f: router('f'), g: router('g') },
      services: { app: { loadBalancer: { servers: [{ url }] } } },
      middlewares: { guard },
    },
    tls: { options: choose('options', {}, { strict }, { default: strict }) },
  }
}

function setupOf(choose: Choose): Setup {
  const names = choose('services', ['a', 'b', 'c'], ['a', 'b'], ['c', 'b', 'a'])
  const settings = {
    Dynamic: fileOf(choose),
    ...choose<Partial<EdgeSettings>>(
      'static',
      {},
      { EntryPointDefaults: { websecure: { Middlewares: ['guard@file'] } } },
      { EntryPointDefaults: { websecure: { Tls: true } } },
      { TraefikReach: { Networks: ['proxy'], Providers: ['swarm'], OtherBridges: [] } },
    ),
  }
  return { services: names.map((name) => serviceOf(name, choose)), settings }
}

/** Returns set-ups that each differ from the last in at most one choice. */
function walk(random: SeededRandom, length: number): Setup[] {
  const choices = new Map<string, number>()
  const choose: Choose = (name, ...options) =>
    options[choices.getOrInsert(name, 0) % options.length] as (typeof options)[number]
  const views = new Map<string, ServiceView>()

  return Array.from({ length }, () => {
    const { services, settings } = setupOf(choose)
    choices.set([...choices.keys()][random.below(choices.size)] ?? '', random.below(60))
    return {
      settings,
      services: services.map((it) => views.getOrInsert(JSON.stringify(it.body), it)),
    }
  })
}

const waysOf = (edge: CompiledEdge, services: readonly ServiceView[] = []) =>
  listWays({ services, networks: [], edge })

/** Compiles from copies, which no cache knows. Reading another file empties the cache of the file's objects. */
function compileAnew({ services }: CompiledEdge, changes: Partial<EdgeSettings>): CompiledEdge {
  const settings = { ...defaultEdgeSettings, Enabled: true, ...changes }
  readDynamicFile({})
  return compileEdge(
    settings,
    readDynamicFile(settings.Dynamic ?? {}),
    structuredClone(services),
    new Map(),
  )
}

test('after any series of changes, routes and ways equal those of a compilation without caches', () => {
  for (let seed = firstSeed; seed < firstSeed + 20; seed++) {
    const results = walk(new SeededRandom(seed), 25).map(({ services, settings }) => {
      const edge = compileViews(services, settings)
      return { services, settings, edge, ways: waysOf(edge, services) }
    })

    for (const [step, { services, settings, edge, ways }] of results.entries()) {
      const expected = compileAnew(edge, settings)
      const where = `seed ${seed}, step ${step}`
      assert.deepEqual(
        edge.services.map(({ id }) => id),
        services.map(({ id }) => id).toSorted(),
        where,
      )
      assert.deepEqual(edge, expected, where)
      assert.equal(JSON.stringify(ways), JSON.stringify(waysOf(expected, services)), where)

      const routes = edge.routers.flatMap((linked) => coverageOf(linked) ?? [])
      const index = new RivalIndex(routes)
      for (const route of routes.filter((it) => index.isAlone(it))) {
        assert.ok(
          index.rivalsOf(route).every((rival) => rival === route),
          where,
        )
      }
    }
  }
})

function compileHosts(...hosts: string[]): CompiledEdge {
  const routers = hosts.map((host) => [
    host,
    { rule: `Host(\`${host}\`)`, service: 'app', tls: {} },
  ])
  const services = { app: { loadBalancer: { servers: [{ url: 'http://192.0.2.1' }] } } }
  return compileViews([], { Dynamic: { http: { routers: Object.fromEntries(routers), services } } })
}

const firstPartsOf = (edge: CompiledEdge) => [
  edge.routers[0],
  edge.routes.http[0],
  edge.upstreams[0],
  waysOf(edge)[0],
]

test('a change of one router of the file builds nothing anew for another router', () => {
  const before = firstPartsOf(compileHosts('a.test', 'b.test'))
  const after = firstPartsOf(compileHosts('a.test', 'c.test'))
  for (const [at, part] of before.entries()) assert.equal(after[at], part ?? assert.fail())
})

test('the compilation of a preview also serves the stored settings', () => {
  assert.equal(compileHosts('a.test').routes, compileHosts('a.test').routes)
})
