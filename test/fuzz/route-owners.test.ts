// Deploys generated stacks and projects with clashing names in different orders, and compares the routes.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom, shuffled, type Random } from '#mesh/base/random.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { htpasswd } from '#test/src/model/edge/label-cases.ts'
import { withFuzzSeeds } from '#test/support/fuzz.ts'
import { OwnedEdge, type ShortLabels } from '#test/support/owned-edge.ts'

const hosts = ['a.test', 'b.test', 'c.test', 'file.test']
const urls = ['http', 'https'].flatMap((scheme) =>
  hosts.flatMap((host) =>
    ['/', '/admin', '/admin/x', '/api'].map((path) => `${scheme}://${host}${path}`),
  ),
)
const definitions = [
  ['ipallowlist.sourcerange', '192.0.2.0/24'],
  ['ipallowlist.sourcerange', '198.51.100.0/24'],
  ['forwardauth.address', 'http://auth/'],
  ['forwardauth.address', 'http://sso/'],
  ['basicauth.users', htpasswd],
  ['basicauth.users', `${htpasswd},other${htpasswd}`],
  ['chain.middlewares', 'office'],
  ['compress', 'true'],
] as const

const udpRouter = {
  'traefik.udp.routers.dns.entrypoints': 'dns',
  'traefik.udp.services.dns.loadbalancer.server.port': '53',
}

interface GeneratedRule {
  /** Empty for all hosts. */
  readonly hosts: readonly string[]
  readonly path: string
}

interface GeneratedOwner {
  readonly isContainer: boolean
  /** The stack or project. Empty for a lone service or container. */
  readonly name: string
  readonly network: 'proxy' | 'back'
  readonly members: Record<string, ShortLabels>
}

const pick = <Item>(random: Random, items: readonly Item[]): Item =>
  items[random.below(items.length)] as Item

function generateRule(random: Random): GeneratedRule {
  const path = pick(random, ['', '', '/admin', '/admin/x', '/api'])
  const count = pick(random, [0, 1, 1, 1, 1, 2])
  return { hosts: shuffled(hosts, random).slice(0, count), path }
}

function textOf({ hosts: names, path }: GeneratedRule): string {
  const byHost = names.map((name) => `Host(\`${name}\`)`).join(' || ')
  if (byHost === '') return `PathPrefix(\`${path || '/'}\`)`
  return path === '' ? byHost : `(${byHost}) && PathPrefix(\`${path}\`)`
}

/** Generates an owner. Its names may be its own, foreign, ambiguous or missing. */
function generateOwner(random: Random, name: string, isContainer: boolean): GeneratedOwner {
  const network = pick(random, ['proxy', 'back'] as const)
  if (name === '') {
    return { isContainer, name, network, members: { web: {}, auth: {}, sso: {} } }
  }

  const unique = `${name}${isContainer ? 'c' : 's'}`
  const backend = pick(random, ['app', unique])
  const middleware = pick(random, ['office', unique, unique])
  const [option, value] = pick(random, definitions)
  const web: ShortLabels = {
    [`s.${backend}.loadbalancer.server.port`]: '80',
    [`m.${middleware}.${option}`]: value,
    ...pick(random, [{}, {}, { 'mesh.route.share-with': pick(random, ['*', 'p,q']) }]),
    ...pick(random, [{}, {}, { 'mesh.route': `${pick(random, hosts)}:80` }]),
    ...pick(random, [{}, {}, udpRouter]),
  }

  const rules = Array.from({ length: 1 + random.below(2) }, () => generateRule(random))
  for (const [at, rule] of rules.entries()) {
    const options = {
      rule: textOf(rule),
      priority: pick(random, ['', '', '1', '900']),
      middlewares: pick(random, ['', '', middleware, middleware, 'office', 'lan@file']),
      service: pick(random, ['', '', '', '', 'app', 'nas@file']),
      'tls.options': pick(random, [
        '',
        '',
        '',
        '',
        'default',
        'modern@file',
        'staff@file',
        'guests@file',
      ]),
    }
    const router = `${pick(random, ['site', unique, unique])}${at}`
    for (const [key, text] of Object.entries(options)) if (text) web[`r.${router}.${key}`] = text
  }
  if (random.below(3) > 0) return { isContainer, name, network, members: { auth: {}, web } }

  const host = pick(random, [...hosts, '*'])
  const members = { auth: {}, web: { ...web, ...generateTcpRouter(random, unique, host) } }
  return { isContainer, name, network, members }
}

function generateTcpRouter(random: Random, unique: string, host: string): ShortLabels {
  const router = `traefik.tcp.routers.${pick(random, ['db', unique, unique])}`
  const [option, value] = pick(random, [
    ['tls', 'true'],
    ['tls.passthrough', 'true'],
    ['tls.options', 'staff@file'],
  ] as const)
  return {
    [`${router}.rule`]: `HostSNI(\`${host}\`)`,
    [`${router}.${option}`]: value,
    ...pick(random, [{}, { [`${router}.priority`]: '900' }]),
    ...pick(random, [{}, { [`${router}.middlewares`]: unique }]),
    [`traefik.tcp.middlewares.${unique}.ipallowlist.sourcerange`]: '192.0.2.0/24',
    [`traefik.tcp.services.${pick(random, ['db', unique])}.loadbalancer.server.port`]: '5432',
  }
}

const signedBy = (name: string) => ({
  clientAuth: {
    caFiles: [`-----BEGIN CERTIFICATE-----${name}`],
    clientAuthType: 'RequireAndVerifyClientCert',
  },
})

/** Generates a dynamic file that names the hosts, backends and middlewares of owners. */
function generateSettings(random: Random): Partial<EdgeSettings> {
  const file = {
    rule: 'Host(`file.test`)',
    service: pick(random, ['named', 'app@docker']),
    middlewares: pick(random, [[], ['login'], ['office@docker']]),
  }
  const http = {
    routers: { file },
    services: {
      named: { loadBalancer: { servers: [{ url: 'http://web' }] } },
      nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.7' }] } },
    },
    middlewares: {
      login: { forwardAuth: { address: 'http://auth/' } },
      lan: { ipAllowList: { sourceRange: ['10.0.0.0/8'] } },
    },
  }
  const tls = {
    options: {
      modern: { minVersion: 'VersionTLS13' },
      staff: signedBy('staff'),
      guests: signedBy('guests'),
    },
  }
  const EntryPoints = [
    ...defaultEdgeSettings.EntryPoints,
    { Name: 'dns', Protocol: 'udp', Port: 53 } as const,
  ]
  return { Dynamic: { http, tls }, EntryPoints }
}

function deploy(
  site: OwnedEdge,
  { isContainer, name, network, members }: GeneratedOwner,
  random: Random,
): void {
  for (const [member, labels] of shuffled(Object.entries(members), random)) {
    if (isContainer) site.run(name, member, labels)
    else site.deploy(name, member, labels, network)
  }
}

function remove(site: OwnedEdge, { isContainer, name, members }: GeneratedOwner): void {
  for (const member of Object.keys(members)) {
    if (isContainer) site.removeContainer(name ? `${name}-${member}` : member)
    else site.removeService(name ? `${name}_${member}` : member)
  }
}

/** Returns all that the ingress and the operator get, without the ids, which no file has. */
const outcomeOf = ({ edge }: OwnedEdge): unknown => ({
  routes: edge.routes,
  certificateNames: edge.certificateNames,
  problems: edge.routers.map(({ name, problems }) => [name, problems]),
  upstreams: edge.upstreams.map((upstream) => ({
    ...upstream,
    members: upstream.members.map(({ serviceName, port }) => [serviceName, port]),
  })),
})

/** Deploys one set-up directly, and again with detours. Returns the number of requests that reach a target. */
function checkSetUp(seed: number): number {
  const random = new SeededRandom(seed)
  const anyOwner = (name: string) => generateOwner(random, name, random.below(2) === 0)
  const settings = generateSettings(random)
  const original = anyOwner('p')
  const copy = { ...original, name: 'copy', isContainer: random.below(2) === 0 }
  const owners = [original, copy, ...['', 'q', 'r'].map(anyOwner)]

  const direct = new OwnedEdge().configure(settings)
  for (const owner of owners) deploy(direct, owner, random)
  const expected = outcomeOf(direct)
  const served = urls.filter((url) => !/^\d+$/.test(direct.fateOf(url).target))

  // Each list keeps its order, and the lists are interleaved at random.
  const site = new OwnedEdge()
  const up = (owner: GeneratedOwner) => () => deploy(site, owner, random)
  const down = (owner: GeneratedOwner) => () => remove(site, owner)
  const guest = anyOwner('guest')
  const histories = [
    [() => site.configure(generateSettings(random)), () => site.configure(settings)],
    [up(guest), down(guest)],
    ...owners.map((owner) => {
      const former = generateOwner(random, owner.name, owner.isContainer)
      return [...pick(random, [[], [up(owner)], [up(former)], [up(owner), down(owner)]]), up(owner)]
    }),
  ]
  for (const history of shuffled(
    histories.flatMap((steps) => steps.map(() => steps)),
    random,
  )) {
    history.shift()?.()
    // A node compiles after every change, which fills the caches.
    outcomeOf(site)
  }

  assert.deepEqual(outcomeOf(site), expected, `seed ${seed}`)
  return served.length
}

test('any order of the same files, with removals and repeats, gives the same routes', (t) =>
  withFuzzSeeds('route owners', (inputs, seed) => {
    const count = inputs / 40
    let served = 0
    for (let at = 0; at < count; at++) served += checkSetUp(seed + at)
    assert.ok(served > 4 * count)
    t.diagnostic(`${count} set-ups, in which ${served} requests reach a target`)
  }))
