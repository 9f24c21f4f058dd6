// Puts Traefik 3 and an ingress worker in front of the same real applications, sends both the same
// generated requests, and compares what the application and the client saw. Only the differences in
// the table of docs/reference/compatibility.md pass, and each of those must occur.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { taskPort } from '#test/src/model/edge/label-cases.ts'
import { eventually } from '#test/support/eventually.ts'
import { failedSeeds, firstSeed, recordFailedSeed } from '#test/support/failed-seeds.ts'
import { pick } from '#test/support/fuzz-mutations.ts'
import { documentedDifferences, isCovered } from '../../documented-differences.ts'
import { startProxyPair, type ProxyPair } from '../proxy-pair.ts'
import { observe, type Protocol } from './observe.ts'
import { combineTraits, traits, unsanitisedPaths, type RequestTrait } from './request-traits.ts'
import { addresses, startServers } from './servers.ts'
import { unusualResponses } from './unusual-responses.ts'

const protocols: readonly Protocol[] = ['HTTP/1.1', 'HTTP/2']
const applications = ['php', 'wsgi', 'nginx', 'node', 'h2c']
const combinationsPerSeed = 600
/** The host `ROUTE.SERVICE.test` has the middleware with this option. */
const routes = {
  direct: null,
  buffering: ['buffering.maxrequestbodybytes', '1000000'],
  compress: ['compress.minresponsebodybytes', '1'],
} as const

function labelsOf(service: string): Record<string, string> {
  const labels: Record<string, string> = {
    [`s.${service}.loadbalancer.server.port`]: `${taskPort}`,
    [`s.${service}.loadbalancer.server.scheme`]: service === 'h2c' ? 'h2c' : 'http',
  }
  for (const [route, option] of Object.entries(routes)) {
    const name = `${service}-${route}`
    if (option !== null) labels[`m.${name}.${option[0]}`] = option[1]
    for (const router of [name, `${name}-tls`]) {
      labels[`r.${router}.rule`] = `Host(\`${route}.${service}.test\`)`
      if (router !== name) labels[`r.${router}.tls`] = 'true'
      if (option !== null) labels[`r.${router}.middlewares`] = name
    }
  }
  return labels
}

const addressOf = (name: string): string => addresses[name as keyof typeof addresses]

async function startProxies(labels: object, traefikFlags: readonly string[]): Promise<ProxyPair> {
  const names = Object.keys(addresses)
  const services = Object.fromEntries(names.map((name) => [name, { ...labelsOf(name), ...labels }]))
  const pair = await startProxyPair(services, addressOf, traefikFlags)
  for (const proxy of Object.values(pair)) {
    for (const name of names) {
      await eventually(async () => {
        const seen = await observe(proxy, 'HTTP/1.1', `direct.${name}.test`, [])
        assert.equal(seen['client status'], '200', name)
      })
    }
  }
  return pair
}

await startServers()
const usual = await startProxies({}, [])
const unsanitised = await startProxies(
  { 'mesh.route.sanitize-path': 'false' },
  ['web', 'websecure'].map((name) => `--entryPoints.${name}.http.sanitizePath=false`),
)

const rows = documentedDifferences('docs/reference/compatibility.md', 'HTTP behind the edge')
const unusedRows = new Set(rows)

interface Comparison {
  readonly protocol: Protocol
  readonly service: string
  readonly route?: string
  /** By name. */
  readonly traits: Readonly<Record<string, RequestTrait>>
}

const traitsNamed = (...names: string[]): Comparison['traits'] =>
  Object.fromEntries(names.map((name) => [name, traits[name] ?? {}]))

/** Returns the differences that are not documented. If the status differs, that is the only one. */
async function compare(pair: ProxyPair, comparison: Comparison): Promise<string[]> {
  const { protocol, service, route = 'direct' } = comparison
  const parts = Object.values(comparison.traits)
  if (protocol === 'HTTP/2' && parts.some(({ isHttp1Only }) => isHttp1Only)) return []
  const host = `${route}.${service}.test`
  let theirs = await observe(pair.traefik, protocol, host, parts)
  // On a busy machine, Traefik has cut a response that it otherwise delivers. The edge gets no second try.
  if (theirs['client status'] === 'broken') {
    theirs = await observe(pair.traefik, protocol, host, parts)
  }
  const ours = await observe(pair.meshd, protocol, host, parts)
  const isOwn = ours['client x-request-id'] !== undefined
  const isComparable = theirs['client status'] === ours['client status'] && !isOwn
  const keys = isComparable ? Object.keys({ ...theirs, ...ours }) : ['client status']
  const names = [protocol, service, route, ...Object.keys(comparison.traits)]
  return keys.flatMap((key) => {
    if (theirs[key] === ours[key]) return []
    const found = [key, theirs[key] ?? 'absent', ours[key] ?? 'absent']
    const covering = rows.filter((row) => names.some((name) => isCovered([name, ...found], row)))
    for (const row of covering) unusedRows.delete(row)
    return covering.length > 0 ? [] : [[names.join(', '), ...found].join(' | ')]
  })
}

async function assertDocumented(pair: ProxyPair, list: readonly Comparison[]): Promise<void> {
  const unexpected: string[] = []
  for (const comparison of list) unexpected.push(...(await compare(pair, comparison)))
  assert.ok(unexpected.length === 0, `undocumented differences:\n${unexpected.join('\n')}`)
}

const eachAlone = (service: string, names: readonly string[], route = 'direct'): Comparison[] =>
  protocols.flatMap((protocol) =>
    names.map((name) => ({ protocol, service, route, traits: traitsNamed(name) })),
  )

for (const service of applications) {
  test(`${service} gets each trait of a request as behind Traefik`, () =>
    assertDocumented(usual, eachAlone(service, Object.keys(traits))))

  const withBodies = Object.keys(traits).filter((name) => /^(?:body|reply|method) /.test(name))
  test(`${service} gets and sends bodies through buffering as behind Traefik`, () =>
    assertDocumented(usual, eachAlone(service, withBodies, 'buffering')))

  test(`${service} gets paths as behind Traefik without sanitizePath`, () =>
    assertDocumented(unsanitised, eachAlone(service, Object.keys(unsanitisedPaths))))
}

test('compressed responses keep their trailers', () =>
  assertDocumented(
    usual,
    protocols.flatMap((protocol) =>
      ['reply trailers', 'reply unannounced trailers', 'reply stream'].map((reply) => {
        const chosen = traitsNamed('Accept-Encoding', reply)
        return { protocol, service: 'node', route: 'compress', traits: chosen }
      }),
    ),
  ))

test('unusual responses reach the client as behind Traefik', () =>
  assertDocumented(
    usual,
    protocols.flatMap((protocol) =>
      Object.keys(unusualResponses).map((name, at) => {
        return {
          protocol,
          service: 'raw',
          traits: { [`response with ${name}`]: { path: `/${at}` } },
        }
      }),
    ),
  ))

const seedName = 'applications behind Traefik'
for (const seed of new Set([firstSeed, ...failedSeeds(seedName)])) {
  test(`combined traits cause no further difference, with the seed ${seed}`, async () => {
    const random = new SeededRandom(seed)
    const list = Array.from({ length: combinationsPerSeed }, () => {
      const service = pick(applications, random)
      // Node refuses such a query and closes, and the result then depends on how far the upload was.
      const isRefused = (name: string): boolean =>
        service === 'node' && name.startsWith('query with raw')
      const names = combineTraits(random).filter((name) => !isRefused(name))
      const route = pick(['direct', 'direct', 'buffering'], random)
      return { protocol: pick(protocols, random), service, route, traits: traitsNamed(...names) }
    })
    await assertDocumented(usual, list).catch((error: unknown) => {
      recordFailedSeed(seedName, seed)
      throw error
    })
  })
}

test('every documented difference still occurs', () => assert.deepEqual([...unusedRows], []))
