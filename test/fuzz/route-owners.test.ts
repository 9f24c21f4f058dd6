// Adds generated owners with clashing names to an edge, and compares where each request leads.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom, shuffled, type Random } from '#mesh/base/random.ts'
import { hostsOf } from '#model/edge/build-routes.ts'
import { withFuzzSeeds } from '#test/support/fuzz.ts'
import { OwnedEdge, type RequestFate, type ShortLabels } from '#test/support/owned-edge.ts'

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
  ['compress', 'true'],
] as const

interface GeneratedRule {
  /** Empty for all hosts. */
  readonly hosts: readonly string[]
  readonly path: string
  /** Its router names a middleware or a client certificate. */
  mayGuard?: boolean
}

interface GeneratedOwner {
  readonly isContainer: boolean
  /** The stack or project. Empty for a lone service or container. */
  readonly name: string
  readonly network: 'proxy' | 'back'
  readonly members: Record<string, ShortLabels>
  readonly rules: readonly GeneratedRule[]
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

/** Generates an owner whose middlewares and backends all exist. The host `sso` may be left to the DNS. */
function generateOwner(random: Random, name: string, isContainer: boolean): GeneratedOwner {
  const network = pick(random, ['proxy', 'back'] as const)
  if (name === '') {
    return { isContainer, name, network, members: { web: {}, auth: {}, sso: {} }, rules: [] }
  }

  const unique = `${name}${isContainer ? 'c' : 's'}`
  const backend = pick(random, ['app', unique])
  const middleware = pick(random, ['office', unique, unique])
  const [option, value] = pick(random, definitions)
  const web: ShortLabels = {
    [`s.${backend}.loadbalancer.server.port`]: '80',
    [`m.${middleware}.${option}`]: value,
  }

  const rules = Array.from({ length: 1 + random.below(2) }, () => generateRule(random))
  for (const [at, rule] of rules.entries()) {
    const options = {
      rule: textOf(rule),
      priority: pick(random, ['', '', '1', '900']),
      middlewares: pick(random, ['', '', middleware, middleware, 'lan@file']),
      service: pick(random, ['', '', '', '', 'nas@file']),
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
    rule.mayGuard = options.middlewares !== '' || /staff|guests/.test(options['tls.options'])
    const router = `${pick(random, ['site', unique, unique])}${at}`
    for (const [key, text] of Object.entries(options)) if (text) web[`r.${router}.${key}`] = text
  }
  if (random.below(3) > 0) return { isContainer, name, network, members: { auth: {}, web }, rules }

  const host = pick(random, [...hosts, '*'])
  const members = { auth: {}, web: { ...web, ...generateTcpRouter(random, unique, host) } }
  return { isContainer, name, network, members, rules: [...rules, { hosts: [host], path: '' }] }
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

function add(site: OwnedEdge, { isContainer, name, network, members }: GeneratedOwner): void {
  for (const [member, labels] of Object.entries(members)) {
    if (isContainer) site.run(name, member, labels)
    else site.deploy(name, member, labels, network)
  }
}

/** Creates an edge whose dynamic file names the hosts, the backend and the middleware of a first owner. */
function createSite(random: Random): OwnedEdge {
  const site = new OwnedEdge()
  const web = {
    'r.first.rule': 'Host(`first.test`)',
    's.app.loadbalancer.server.port': '80',
    'm.office.ipallowlist.sourcerange': '192.0.2.0/24',
  }
  const isContainer = random.below(2) === 0
  site.run('', 'traefik')
  add(site, { isContainer, name: 'first', network: 'proxy', members: { auth: {}, web }, rules: [] })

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
  return site.configure({ Dynamic: { http, tls } })
}

const isRefused = ({ target }: RequestFate): boolean => target === '404' || target === '503'
const isSiteOf = ({ route, relay }: RequestFate, url: URL): boolean =>
  [route, relay].some((it) => it !== undefined && hostsOf(it.matcher).includes(url.host))
const matches = ({ hosts: names, path }: GeneratedRule, url: URL): boolean =>
  (names.length === 0 || names.includes(url.host)) && url.pathname.startsWith(path)
const show = ({ guards, target }: RequestFate): string => [...guards, target].join(' ')

/** Whether `docs/reference/edge.md` allows a new owner to change the fate of a request in this way. */
function isAllowed(
  url: URL,
  before: RequestFate,
  after: RequestFate,
  owner: GeneratedOwner,
): boolean {
  if (before.target === '404' || (isRefused(before) && isRefused(after))) return true
  const keepsGuards = before.guards.every((one) => after.guards.includes(one))
  if (after.target === before.target && keepsGuards) return true
  if (owner.rules.length === 0) return false

  // The requests of a guard that cannot be served reach no task, because that guard may have had them.
  const isGuarded = owner.rules.some((rule) => rule.mayGuard && matches(rule, url))
  if (isGuarded && isRefused(after) && after.route?.name.endsWith('@refused')) return true

  const isOwn = after.target.startsWith(owner.name) || after.target === 'dns' || isRefused(after)
  const namesHost = owner.rules.some((rule) => rule.hosts.includes(url.host))
  const addsPath = owner.rules.some(({ path }) => path !== '' && url.pathname.startsWith(path))
  const isFallback = !isSiteOf(before, url)
  // A host that gets a site leaves the rules for all hosts, but none of its older sites may gain by that.
  const isOlderSite = !isOwn && isSiteOf(after, url)
  if (isFallback && namesHost && !isOlderSite) return true

  // A container's rule for all hosts yields the host of a service, also to the file's route for that host.
  const hasYielded = before.target === 'dns' || before.target.endsWith('-web')
  const isFiles = after.route?.name === 'file@file'
  if (isFallback && namesHost && !owner.isContainer && hasYielded && isFiles) return keepsGuards

  // A closed rule for all hosts closes no route of another stack. Without it, a TCP route may get the connection.
  if (isFallback && isRefused(before)) return isOwn || after.relay !== undefined
  return addsPath && isOwn && keepsGuards && !isRefused(before)
}

/** Runs one set-up, and returns the number of requests that had a target to lose. */
function checkSetUp(seed: number): number {
  const random = new SeededRandom(seed)
  const site = createSite(random)
  const owners: GeneratedOwner[] = []
  let served = 0

  const compare = (
    step: string,
    change: () => void,
    accepts: (url: URL, before: RequestFate, after: RequestFate) => boolean,
  ): void => {
    const fates = urls.map((url) => [url, site.fateOf(url)] as const)
    change()
    for (const [url, before] of fates) {
      const after = site.fateOf(url)
      if (!isRefused(before)) served++
      if (accepts(new URL(url), before, after)) continue
      const routes = site.edge.routers.map(({ service, name, router, problems }) =>
        [
          service.name,
          name,
          router.rule,
          router.priority,
          router.tls,
          router.tlsOptions,
          router.middlewares,
          router.backend,
          ...problems,
        ].join(' | '),
      )
      assert.fail(
        `seed ${seed}, ${step}: ${url} went from "${show(before)}" to "${show(after)}"\n${routes.join('\n')}`,
      )
    }
  }

  for (const name of shuffled(['', 'p', 'q', 'r', 's'], random).slice(0, 4)) {
    const owner = generateOwner(random, name, random.below(2) === 0)
    owners.push(owner)
    compare(
      `adding ${name}`,
      () => add(site, owner),
      (url, before, after) => isAllowed(url, before, after, owner),
    )
  }

  const project = owners.find(({ isContainer, name }) => isContainer && name !== '')
  if (project === undefined) return served
  compare(
    `creating ${project.name} anew`,
    () => add(site, project),
    (_, before, after) => show(before) === show(after),
  )

  // The stack of the project's name has its routes, but may have lost some of their guards.
  const labels = Object.entries(project.members['web'] ?? {}).flatMap(([label, value]) => {
    if (!/\.(?:middlewares|options)$/.test(label) || random.below(2) === 0) {
      return [[label, value] as const]
    }
    return label.endsWith('.options') ? [[label, 'default'] as const] : []
  })
  // Its first service may serve only a path that no request here asks for.
  const early = {
    'r.early.rule': textOf({ hosts: project.rules[0]?.hosts ?? [], path: '/early' }),
    'r.early.middlewares': 'lan@file',
    's.early.loadbalancer.server.port': '80',
  }
  const members = { ...pick(random, [{}, { early }]), auth: {}, web: Object.fromEntries(labels) }
  compare(
    `taking over ${project.name}`,
    () => add(site, { ...project, isContainer: false, members }),
    (url, before, after) => {
      const isServedBySite =
        after.target.startsWith(`${project.name}_`) || (!isRefused(after) && isSiteOf(after, url))
      const keepsGuards = before.guards.every((one) =>
        after.guards.some((other) => other.replace('_', '-') === one.replace('_', '-')),
      )
      const isSite = isSiteOf(before, url) || after.target === before.target.replace('-', '_')
      return !isSite || isRefused(before) || !isServedBySite || keepsGuards
    },
  )
  return served
}

test('a new owner never changes where a request or its login leads, nor weakens its guards', (t) =>
  withFuzzSeeds('route owners', (inputs, seed) => {
    const count = inputs / 20
    const failures: unknown[] = []
    let served = 0
    for (let at = 0; at < count; at++) {
      try {
        served += checkSetUp(seed + at)
      } catch (error) {
        failures.push(error)
      }
    }
    const first = failures.slice(0, 3).join('\n\n')
    assert.ok(failures.length === 0, `${failures.length} of ${count} set-ups fail:\n${first}`)
    assert.ok(served > 20 * count)
    t.diagnostic(`${count} set-ups, ${served} served requests compared`)
  }))

test('the set-ups that have once failed keep their guards', () => {
  const seeds = [
    231, 381, 623, 1167, 1406, 1529, 2109, 2333, 2501, 2620, 2656, 3232, 20262229, 20264582,
  ]
  for (const seed of seeds) checkSetUp(seed)
})
