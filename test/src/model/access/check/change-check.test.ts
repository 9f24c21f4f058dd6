import assert from 'node:assert/strict'
import { test } from 'node:test'
import { refusalFor } from '#clients/meshctl/access/risk-texts.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import { accessStateOf, plannedService } from '#model/access/access-state.ts'
import { checkAccess } from '#model/access/check/change-check.ts'
import { listWays } from '#model/access/list-ways.ts'
import { checkRoutes } from '#model/access/check/route-risks.ts'
import { compileServices } from '#model/cluster/edge.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import type { ServiceView } from '#model/service.ts'
import { OwnedEdge } from '#test/support/owned-edge.ts'
import { htpasswd, labelsOf } from '../../edge/label-cases.ts'

type Labels = Record<string, string>
/** By stack: the labels of its service `STACK_web`, in the form of `labelsOf`. Null removes the stack. */
type Stacks = Record<string, Labels | null>

const caOf = (name: string) => ({ clientAuth: { caFiles: [`-----BEGIN CERTIFICATE-----${name}`] } })
const settings: EdgeSettings = {
  ...defaultEdgeSettings,
  Enabled: true,
  EntryPoints: [
    ...defaultEdgeSettings.EntryPoints,
    { Name: 'db', Protocol: 'tcp', Port: 5432 },
    { Name: 'dns', Protocol: 'udp', Port: 53 },
  ],
  Dynamic: {
    tls: { options: { staff: caOf('staff'), guests: caOf('guests') } },
    http: {
      routers: { nas: { rule: 'Host(`nas.test`)', service: 'nas', tls: {} } },
      services: { nas: { loadBalancer: { servers: [{ url: 'http://nas_web' }] } } },
    },
  },
}

function serviceOf(stack: string, { published, ...short }: Labels) {
  const isForTraefik = Object.keys(short).some((key) => !key.startsWith('mesh.'))
  return plannedService(Catalog.empty, {
    Name: `${stack}_web`,
    Labels: {
      'com.docker.stack.namespace': stack,
      ...(isForTraefik ? labelsOf('web', short) : short),
    },
    TaskTemplate: { ContainerSpec: { Image: 'x' }, Networks: [{ Target: 'proxy' }] },
    EndpointSpec: {
      Ports: published ? [{ PublishedPort: Number(published), TargetPort: 80 }] : [],
    },
  })
}

const servicesOf = (stacks: Stacks): ServiceView[] =>
  Object.entries(stacks).flatMap(([name, it]) => (it ? serviceOf(name, it) : []))

function stateOf(services: readonly ServiceView[]) {
  const edge = compileServices(settings, services)
  return { edge, ways: listWays({ services, networks: [], edge }) }
}

/** Lists the ids of a change's risks, and `warning SUBJECT` for each warning. */
function findingsOf(before: Stacks, change: Stacks): string[] {
  const changed = new Set(Object.keys(change).map((stack) => `${stack}_web`))
  // As in a cluster, an unchanged service keeps its identity, so the check must find its routers as neighbours.
  const deployed = servicesOf(before)
  const next = [...deployed.filter(({ name }) => !changed.has(name)), ...servicesOf(change)]

  const { risks, warnings } = checkAccess(stateOf(deployed), stateOf(next), changed)
  const subjects = warnings.map(
    (text) => `warning ${/ (?:serves|middleware) (\S+) /.exec(text)?.[1]}`,
  )
  return [...risks.map(({ id }) => id), ...subjects].sort()
}

const prefixed = (prefix: string, options: Labels): Labels =>
  Object.fromEntries(Object.entries(options).map(([key, value]) => [`${prefix}.${key}`, value]))
const router = (rule: string, options: Labels = {}, name = 'web'): Labels =>
  prefixed(`r.${name}`, { rule, tls: 'true', ...options })
const stream = (protocol: string, options: Labels, name = 'web'): Labels =>
  prefixed(`traefik.${protocol}`, {
    ...prefixed(`routers.${name}`, options),
    [`services.${name}.loadbalancer.server.port`]: '80',
  })
const guarded = (rule: string, options: Labels = {}, name = 'web'): Labels => ({
  ...router(rule, { middlewares: 'pw', ...options }, name),
  'm.pw.basicauth.users': htpasswd,
})
const mesh = (site: string, options: Labels = {}): Labels => ({
  'mesh.route': `${site}:80`,
  ...prefixed('mesh.route', options),
})

const host = 'Host(`a.test`)'
const api = `${host} && PathPrefix(\`/api\`)`
const office = `${host} && ClientIP(\`10.0.0.0/8\`)`
const anyHost = 'PathPrefix(`/`)'
const high = { priority: '900' }
const low = { priority: '1' }
const password = { password: htpasswd }
const otherPassword = { password: htpasswd.replace('user', 'ann') }
const sharing = { 'mesh.route.share-with': 'b' }
const staff = { 'tls.options': 'staff@file' }
const site = router(host)
const db = { rule: 'HostSNI(`*`)', entrypoints: 'db' }
const passthrough = stream('tcp', { rule: 'HostSNI(`a.test`)', 'tls.passthrough': 'true' })
const withLogin = router(host, { middlewares: 'login' })
const asking = (url: string): Labels => ({ ...withLogin, 'm.login.forwardauth.address': url })
const loginOf = (stack: string, server = `${stack}_web`): Labels => ({
  ...router(`Host(\`${stack}.test\`)`),
  'm.login.forwardauth.address': `http://${server}/verify`,
})
const list = (name: string, ranges: string): Labels => ({
  [`m.${name}.ipallowlist.sourcerange`]: ranges,
})
const using = (middlewares: string, rule = host, name = 'web') =>
  router(rule, { middlewares }, name)
const twoLists = { ...list('lan', '10.0.0.0/8'), ...list('admins', '10.0.0.1') }
const forClients = (rule: string, ...ranges: string[]): string =>
  `${rule} && (${ranges.map((range) => `ClientIP(\`${range}\`)`).join(' || ')})`
const exempting = (rule: string, options: Labels = {}): Labels => ({
  ...guarded(host),
  ...router(rule, options, 'lan'),
})
const users = { 'm.pw.basicauth.users': htpasswd }
const chain = { 'm.staff.chain.middlewares': 'pw' }
const errors = { 'm.e.errors.service': 'app', 'm.e.errors.status': '404' }
const backend = (name: string): Labels => ({ [`s.${name}.loadbalancer.server.port`]: '80' })
const ban = { 'm.ban.forwardauth.address': 'http://bouncer.test/' }
const banAndPassword = { ...using('ban,pw'), ...ban, ...users }
const numbered = (count: number, pattern: string): string[] =>
  Array.from({ length: count }, (_, at) => pattern.replace('#', String(at)))
const anyOf = (count: number, pattern: string): string =>
  `(${numbered(count, pattern).join(' || ')})`
const customers = (count: number): Labels => ({
  ...router(anyOf(count, 'Host(`c#.test`)')),
  ...guarded(`${anyOf(count, 'Host(`c#.test`)')} && PathPrefix(\`/admin\`)`, {}, 'admin'),
})
const manySites = mesh(`${numbered(70, 'a.test/p#:90').join()},staff.test`, password)
const manyPaths = mesh(`${numbered(70, 'a.test/p#:80').join()},a.test/zone`, password)
const manyOffices = {
  ...router(`${anyOf(2, 'Host(`c#.test`)')} && ${anyOf(129, 'ClientIP(`10.0.0.#`)')}`),
  ...backend('web'),
}
const guardedExceptFor = (range: string, options: Labels = {}): Labels => ({
  ...site,
  ...guarded(`${host} && !ClientIP(\`${range}\`)`, options, 'wan'),
})
const intranet = (range: string): Labels => ({
  ...router(forClients(host, range)),
  ...guarded(forClients(api, range), {}, 'api'),
})
const toHttps = {
  ...prefixed('r.all', { rule: anyHost, middlewares: 'https', ...high }),
  'm.https.redirectscheme.scheme': 'https',
}

/** By case: the deployed stacks, the change, and its findings. */
const cases: Record<string, [Stacks, Stacks, ...string[]]> = {
  'a new site': [{ a: guarded(host) }, { b: mesh('b.test') }],
  'a repeated deploy of a stack that has taken a site': [
    { a: guarded(host), b: router(host, high) },
    { b: router(host, { priority: '901' }) },
  ],
  'a removed site': [{ a: guarded(host) }, { a: null }],
  'another host for a guarded site': [
    { a: mesh('a.test', password) },
    { a: mesh('b.test', password) },
  ],
  'a renamed router': [{ a: guarded(host) }, { a: guarded(host, {}, 'other') }],
  "a move from Traefik's labels to mesh.route": [
    { a: guarded(host) },
    { a: mesh('a.test', password) },
  ],
  'a first password above the path of another stack': [
    { a: mesh('a.test'), b: mesh('a.test/api') },
    { a: mesh('a.test', password) },
    'warning a.test/api',
  ],
  'a new password': [{ a: mesh('a.test', password) }, { a: mesh('a.test', otherPassword) }],
  'a path beside an open site': [{ a: mesh('a.test') }, { b: mesh('a.test/api') }],
  'a site around a guarded path': [{ a: guarded(api) }, { b: site }],
  'a path with other passwords': [
    { a: mesh('a.test', password) },
    { b: mesh('a.test/api', otherPassword) },
  ],
  'a path with another guard': [
    { a: mesh('a.test', password) },
    { b: mesh('a.test/api', { allow: '10.0.0.1' }) },
  ],
  'a standby of lower priority': [{ a: site }, { b: router(host, low) }],
  'a stack that yields to its standby': [
    { a: router(host, high), b: site },
    { a: router(host, low) },
  ],
  'a removed replica': [{ a: site, b: site }, { a: null }],
  'a handover with share-with': [{ a: { ...site, ...sharing } }, { b: router(host, high) }],
  'a replica with share-with': [{ a: { ...site, ...sharing } }, { b: site }],
  'a site beside a catch-all': [{ a: guarded(anyHost, low) }, { b: site }],
  'a site beside a wildcard': [{ a: router('Host(`*.test`)', low) }, { b: site }],
  'a removed site that falls to a catch-all': [
    { a: guarded(host), b: router(anyHost, low) },
    { a: null },
  ],
  'a redirect of all hosts to HTTPS': [{ a: mesh('a.test', password) }, { b: toHttps }],
  'a repaired route': [{ a: withLogin }, { a: site }],
  'a login server that arrives late': [{ a: asking('http://sso_web/') }, { sso: {} }],
  'another name of the same login server': [
    { a: asking('http://sso_web/'), sso: {} },
    { a: asking('http://tasks.sso_web/') },
  ],
  'a service that the file has awaited': [{}, { nas: {} }],
  'a webhook that is open on purpose': [
    { a: guarded(host) },
    { a: { ...guarded(host), ...router(api, {}, 'hook'), 'mesh.ignore-bypass': 'hook' } },
  ],
  'preflight requests that are open on purpose': [
    { a: guarded(host) },
    {
      a: {
        ...guarded(host),
        ...router(`${host} && Method(\`OPTIONS\`)`, {}, 'cors'),
        'mesh.ignore-bypass': 'cors',
      },
    },
  ],
  "the end of the office's exemption": [
    { a: { ...guarded(host), ...router(office, {}, 'lan') } },
    { a: guarded(host) },
  ],

  'a removed password': [{ a: mesh('a.test', password) }, { a: mesh('a.test') }, 'guard:a.test:a'],
  'the loss of one of two guards': [
    { a: mesh('a.test', { ...password, allow: '10.0.0.1' }) },
    { a: mesh('a.test', { allow: '10.0.0.1' }) },
    'guard:a.test:a',
  ],
  'a wider allow list': [
    { a: mesh('a.test', { allow: '10.0.0.1' }) },
    { a: mesh('a.test', { allow: '10.0.0.0/8,fc00::/7' }) },
  ],
  'other addresses in a list that other stacks use': [
    { a: using('lan'), b: list('lan', '10.0.0.1') },
    { b: list('lan', '10.0.0.2') },
  ],
  'a further address together with a removed password': [
    { a: mesh('a.test', { ...password, allow: '10.0.0.1' }) },
    { a: mesh('a.test', { allow: '10.0.0.1,10.0.0.2' }) },
    'guard:a.test:a',
  ],
  'an allow list that starts to read X-Forwarded-For': [
    { a: { ...using('lan'), ...twoLists } },
    { a: { ...using('lan'), ...twoLists, 'm.lan.ipallowlist.ipstrategy.depth': '1' } },
    'guard:a.test:a',
  ],
  'the loss of the narrower of two allow lists': [
    { a: { ...using('lan,admins'), ...twoLists } },
    { a: { ...using('lan'), ...twoLists } },
    'guard:a.test:a',
  ],
  "a path that falls to its site's wider allow list": [
    { a: { ...using('lan'), ...using('admins', api, 'api'), ...twoLists } },
    { a: { ...using('lan'), ...twoLists } },
    'guard:a.test/api:a',
  ],
  "a site that falls to another stack's allow list of the same name": [
    { a: mesh('a.test/api', { allow: '10.0.0.1' }), b: mesh('a.test', { allow: '10.0.0.0/8' }) },
    { a: null },
    'guard:a.test/api:a,b',
  ],
  'a wider ClientIP': [{ a: router(office.replace('/8', '/16')) }, { a: router(office) }],
  'a further ClientIP': [
    { a: router(office) },
    { a: router(forClients(host, '192.0.2.1', '10.0.0.0/8')) },
  ],
  'ClientIP for both halves of IPv4': [
    { a: router(office) },
    { a: router(forClients(host, '0.0.0.0/1', '128.0.0.0/1')) },
    'guard:a.test:a',
  ],
  'a first office that needs no password': [
    { a: guarded(host) },
    { a: exempting(office) },
    'guard:a.test:a',
  ],
  'a second office that needs no password': [
    { a: exempting(office) },
    { a: exempting(forClients(host, '10.0.0.0/8', '192.0.2.1')) },
  ],
  "an office's exemption that grows from a path to the site": [
    { a: exempting(forClients(api, '10.0.0.0/8')) },
    { a: exempting(office) },
    'guard:a.test:a',
  ],
  "an office's exemption that starts to outrank the password": [
    { a: exempting(office, low) },
    { a: exempting(office) },
    'guard:a.test:a',
  ],
  "an office's exemption without its ClientIP": [
    { a: exempting(office, high) },
    { a: exempting(host, high) },
    'guard:a.test:a',
  ],
  'a wider ClientIP of a site and of its guarded path': [
    { a: intranet('10.0.0.0/24') },
    { a: intranet('10.0.0.0/16') },
  ],
  'another office that a password leaves out': [
    { a: guardedExceptFor('10.0.0.1') },
    { a: guardedExceptFor('10.0.0.2') },
  ],
  'a first office that a password leaves out': [
    { a: { ...site, ...guarded(host, high, 'wan') } },
    { a: guardedExceptFor('10.0.0.1') },
    'guard:a.test:a',
  ],
  'a password that leaves out everyone': [
    { a: guardedExceptFor('10.0.0.1') },
    { a: guardedExceptFor('0.0.0.0/0') },
    'guard:a.test:a',
  ],
  'a password for strangers that loses its priority': [
    { a: guardedExceptFor('10.0.0.1') },
    { a: guardedExceptFor('10.0.0.2', low) },
    'guard:a.test:a',
  ],
  'a second host with an allow list for everyone': [
    { a: guarded(host) },
    {
      a: {
        ...guarded(host),
        ...using('all', 'Host(`b.test`)', 'b'),
        ...list('all', '0.0.0.0/1,128.0.0.0/1'),
      },
    },
    'guard:b.test:a',
  ],
  'a narrower ClientIP': [{ a: router(office) }, { a: router(office.replace('/8', '/16')) }],
  'a password that is removed behind a maintenance page': [
    { a: guarded(host), b: router(anyHost, high) },
    { a: site },
    'guard:a.test:a',
  ],
  'a guarded path that is removed behind a maintenance page': [
    { a: { ...site, ...guarded(api, {}, 'api') }, b: router(anyHost, high) },
    { a: site },
    'guard:a.test/api:a',
  ],
  'a guarded path that is removed together with a maintenance page': [
    { a: { ...site, ...guarded(api, {}, 'api'), ...router(anyHost, high, 'page') } },
    { a: site },
    'guard:a.test/api:a',
    'guard:a.test:a',
  ],
  'the end of a maintenance page': [
    { a: { ...site, ...guarded(api, {}, 'api') }, b: router(anyHost, high) },
    { b: null },
  ],
  'a password that is removed from an outranked router': [
    { a: guarded(host), b: router(host, high) },
    { a: site },
    'guard:a.test:a',
  ],
  'a password that the second of two routers with one rule loses': [
    { a: { ...guarded(host, high, 'first'), ...guarded(host) } },
    { a: { ...guarded(host, high, 'first'), ...site } },
    'guard:a.test:a',
  ],
  'a password that is removed from a pattern of hosts': [
    { a: guarded('HostRegexp(`^b`)') },
    { a: router('HostRegexp(`^b`)') },
    'guard:{^b}:a',
  ],
  'a password in place of a login': [
    { a: asking('http://gate.example/') },
    { a: guarded(host) },
    'guard:a.test:a',
  ],
  'a login in place of a password': [
    { a: guarded(host) },
    { a: asking('http://gate.example/') },
    'guard:a.test:a',
  ],
  'another path of a login outside the cluster': [
    { a: asking('http://gate.example/admins') },
    { a: asking('http://gate.example/all') },
    'login:a.test:a',
  ],
  'a removed site that falls to a catch-all with its tasks': [
    { a: exempting(anyHost, low) },
    { a: router(anyHost, low, 'lan') },
    'guard:a.test:a',
  ],
  'an open wildcard in front of a guarded site': [
    { a: { ...guarded(host), ...sharing } },
    { b: router('HostRegexp(`^a`)', high) },
    'guard:a.test:a,b',
  ],
  'a cleartext route that loses its redirect to the guarded site': [
    { a: { ...guarded(host), ...toHttps, 'r.all.rule': host } },
    { a: { ...guarded(host), 'r.all.rule': host } },
    'guard:a.test:a',
  ],
  'a takeover with share-with on the side that takes': [
    { b: site },
    { a: { ...router(host, high), ...sharing } },
    'site:a.test:a,b',
  ],
  'a closed route that outranks a site': [
    { a: { ...site, ...sharing } },
    { b: router(host, { ...high, middlewares: 'gone' }) },
    'route:a.test:a',
  ],
  'a password that is removed from a closed route': [
    { a: mesh('a.test', { ...password, middlewares: 'x@file' }) },
    { a: mesh('a.test') },
    'guard:a.test:a',
  ],
  'a removed password of a router that mesh.ignore-bypass names': [
    { a: guarded(host) },
    { a: { ...site, 'mesh.ignore-bypass': 'web' } },
    'guard:a.test:a',
  ],
  'a removed ClientIP': [{ a: router(office) }, { a: site }, 'guard:a.test:a'],
  'a removed router of a guarded path': [
    { a: { ...site, ...guarded(api, {}, 'api') } },
    { a: site },
    'guard:a.test/api:a',
  ],
  'a removed guard for a path of all hosts': [
    { a: site, b: guarded('PathPrefix(`/admin`)', high) },
    { b: null },
    'guard:a.test/admin:a,b',
    'guard:nas.test/admin:@file,b',
  ],
  'a removal that wakes an open standby': [
    { a: guarded(host), b: router(host, low) },
    { a: null },
    'guard:a.test:a,b',
  ],
  'another host without the password': [
    { a: mesh('a.test', password) },
    { a: mesh('b.test') },
    'guard:b.test:a',
  ],
  'a published port of a guarded site': [
    { a: mesh('a.test', password) },
    { a: { ...mesh('a.test', password), published: '81' } },
    'guard:published-port/81:a',
  ],
  'a published port of the last of many guarded sites': [
    { a: manySites },
    { a: { ...manySites, published: '81' } },
    'guard:published-port/81:a',
  ],
  'a second host for the last of many guarded paths': [
    { a: manyPaths },
    { a: { ...manyPaths, ...backend('web'), ...router('Host(`b.test`) && PathPrefix(`/zone`)') } },
    'guard:b.test/zone:a',
  ],
  'one more of many hosts with a guarded path': [{ a: customers(70) }, { a: customers(71) }],
  'a published port beside a rule with very many ClientIP': [
    { a: manyOffices },
    { a: { ...manyOffices, published: '81' } },
    'guard:published-port/81:a',
  ],
  'a host that is taken from a rule with too many alternatives': [
    { a: guarded(`${anyOf(2, 'Path(`/p#`)')} && ${anyOf(129, 'Host(`c#.test`)')}`, low) },
    { b: router('Host(`c7.test`)') },
    'unchecked:routes',
  ],
  'an open host that changes to the guarded port': [
    { a: { ...guarded(host), ...backend('web'), 'mesh.route': 'b.test:90' } },
    { a: { ...guarded(host), ...backend('web'), 'mesh.route': 'b.test:80' } },
    'guard:b.test:a',
  ],
  'a second host with the ban service, but without the password': [
    { a: banAndPassword },
    { a: { ...banAndPassword, ...using('ban', 'Host(`b.test`)', 'b') } },
    'guard:b.test:a',
  ],
  'a repeated deploy of a host with only the ban service': [
    { a: { ...banAndPassword, ...using('ban', 'Host(`b.test`)', 'b') } },
    { a: { ...banAndPassword, ...using('ban', 'Host(`b.test`)', 'c') } },
  ],
  'a second host with a guard of its own': [
    { a: banAndPassword },
    { a: { ...banAndPassword, ...twoLists, ...using('lan', 'Host(`b.test`)', 'b') } },
  ],
  'a handover with share-with that removes a guard': [
    { a: { ...guarded(host), ...sharing } },
    { b: router(host, high) },
    'guard:a.test:a,b',
  ],
  'lent tasks without their guard': [
    { a: { ...guarded(host), ...sharing, 's.app.loadbalancer.server.port': '80' } },
    { b: router('Host(`b.test`)', { service: 'app' }) },
    'guard:b.test:a,b',
  ],
  'an open path under a guarded site': [
    { a: { ...mesh('a.test', password), ...sharing } },
    { b: mesh('a.test/api') },
    'warning a.test/api',
  ],
  "an open path with the other owner's mesh.ignore-bypass": [
    { a: guarded(host) },
    { b: { ...router(api), 'mesh.ignore-bypass': 'web' } },
    'warning a.test/api',
  ],
  "a takeover with the other owner's mesh.ignore-bypass": [
    { a: { ...guarded(host), ...sharing } },
    { b: { ...router(host, high), 'mesh.ignore-bypass': 'web' } },
    'guard:a.test:a,b',
  ],
  'a repeated deploy of an open path': [
    { a: guarded(host), b: router(api) },
    { b: router(api, high) },
  ],
  'an open path that starts to outrank a guarded site': [
    { a: guarded(host), b: router(api, low) },
    { b: router(api) },
    'warning a.test/api',
  ],
  'an open path that a removed guard has covered': [
    { a: guarded(host), b: router(api, low) },
    { a: null },
    'guard:a.test/api:a,b',
  ],
  'a site that starts to outrank the guard for a path of all hosts': [
    { a: site, b: guarded('PathPrefix(`/admin`)', high) },
    { a: router(host, { priority: '901' }) },
    'guard:a.test/admin:a,b',
  ],
  'an open path to the guarded tasks': [
    { a: guarded(host) },
    { a: exempting(api) },
    'guard:a.test/api:a',
  ],
  'a path to the guarded tasks with another guard': [
    { a: guarded(host) },
    { a: { ...exempting(api, { middlewares: 'lan' }), ...twoLists } },
    'guard:a.test/api:a',
  ],
  'an open path beside a guarded catch-all': [{ a: guarded(anyHost, low) }, { b: router(api) }],
  'an open host under a guarded wildcard': [
    { a: guarded('Host(`*.test`)', low) },
    { b: site },
    'guard:a.test:a,b',
  ],
  'a host with its own guard under a guarded wildcard': [
    { a: guarded('Host(`*.test`)', low) },
    { b: mesh('a.test', { allow: '10.0.0.1' }) },
  ],
  'an open path under a site for the office': [
    { a: router(office) },
    { b: router(api, high) },
    'warning a.test/api',
  ],
  'an open path of all hosts': [
    { a: guarded(host) },
    { b: router('Path(`/robots.txt`)', high) },
    'warning a.test/robots.txt',
  ],

  'a misspelt middleware': [
    { a: mesh('a.test') },
    { a: mesh('a.test', { middlewares: 'logn@file' }) },
    'route:a.test:a',
  ],
  'a malformed rule': [{ a: site }, { a: router('Hots(`a.test`)') }, 'route:a.test:a'],
  'a renamed router with a misspelt service': [
    { a: site },
    { a: router(host, { service: 'wbe' }, 'other') },
    'route:a.test:a',
  ],
  'the removal of a middleware that another stack uses': [
    { a: withLogin, sso: loginOf('sso') },
    { sso: null },
    'route:a.test:a',
  ],
  'a second middleware of that name': [
    { a: withLogin, sso: loginOf('sso') },
    { id: loginOf('id') },
    'route:a.test:a',
  ],
  "a middleware's name that falls to another stack": [
    { a: guarded(host), b: users },
    { a: using('pw', host, 'renamed') },
    'route:a.test:a,b',
  ],
  "another stack's password in place of the site's own": [
    { a: guarded(host), b: { 'm.staff.basicauth.users': htpasswd } },
    { a: guarded(host, { middlewares: 'staff' }) },
    'warning staff@swarm',
  ],
  'a name in a chain that falls to another stack': [
    { a: using('staff'), sso: { ...chain, ...users }, b: users },
    { sso: chain },
    'route:a.test:a,b',
  ],
  "a backend's name that falls to another stack": [
    { a: { ...router(host, { service: 'app' }), ...backend('app') }, b: backend('app') },
    { a: { ...router(host, { service: 'app' }), ...backend('renamed') } },
    'route:a.test:a,b',
  ],
  "an error page's backend that falls to another stack": [
    { a: { ...using('e'), ...errors, ...backend('app') }, b: backend('app') },
    { a: { ...using('e'), ...errors, ...backend('renamed') } },
    'route:a.test:a,b',
  ],
  "a first use of another stack's middleware": [{ a: site, b: users }, { a: using('pw') }],
  "an own middleware in place of another stack's": [
    { a: using('pw'), b: users },
    { a: guarded(host) },
  ],
  'the removal of one of two equal middlewares of other stacks': [
    { a: using('pw'), b: users, c: users },
    { b: null },
  ],
  'the removal of a service that the file names': [
    { nas: {} },
    { nas: null },
    'route:nas.test:@file',
  ],
  'the removal of a login server': [
    { a: asking('http://sso_web/'), sso: {} },
    { sso: null },
    'route:a.test:a',
  ],
  'a login that asks another server': [
    { a: withLogin, sso: loginOf('sso'), id: {} },
    { sso: loginOf('sso', 'id_web') },
    'login:a.test:a,id',
  ],

  'a login at another port': [
    { a: asking('http://sso_web:9091/'), sso: {} },
    { a: asking('http://sso_web:9959/') },
    'login:a.test:a,sso',
  ],
  'a login without its query': [
    { a: asking('http://sso_web/auth?allowed_groups=admins'), sso: {} },
    { a: asking('http://sso_web/auth') },
    'login:a.test:a,sso',
  ],
  'a login that leaves a host of the LAN': [
    { a: asking('http://gate/') },
    { a: asking('http://gate.example/') },
    'login:a.test:a',
  ],

  'a route that loses a tie': [{ a: site }, { b: router(host, {}, 'zed') }, 'site:a.test:a,b'],
  'a higher priority': [{ a: site }, { b: router(host, high) }, 'site:a.test:a,b'],
  'the same takeover in the other direction': [
    { b: site },
    { a: router(host, high) },
    'site:a.test:a,b',
  ],
  'a further host in a rule': [
    { a: site, b: router('Host(`b.test`)') },
    { b: router(`Host(\`b.test\`) || ${host}`) },
    'site:a.test:a,b',
  ],
  'the GET requests of a site': [
    { a: site },
    { b: router(`${host} && Method(\`GET\`)`) },
    'site:a.test:a,b',
  ],
  'a site that its own catch-all serves': [
    { a: { ...site, ...router(anyHost, {}, 'all') } },
    { b: router(host, high) },
    'site:a.test:a,b',
  ],
  'a replica': [{ a: site }, { b: site }, 'site:a.test:a,b'],
  'a replica whose name comes first': [{ b: site }, { a: site }, 'site:a.test:a,b'],
  'the same mesh.route': [{ a: mesh('a.test') }, { b: mesh('a.test') }, 'site:a.test:a,b'],
  'a replica that outranks the other': [
    { a: site, b: site },
    { a: router(host, high) },
    'site:a.test:a,b',
  ],
  'a maintenance page': [
    { a: site },
    { b: router(anyHost, high) },
    'site:a.test:a,b',
    'site:nas.test:@file,b',
  ],
  'a maintenance page in front of guarded sites': [
    { a: { ...router(host, staff), ...guarded(api, {}, 'api') }, c: mesh('c.test', password) },
    { b: router('HostRegexp(`.+`)', high) },
    'site:a.test/api:a,b',
    'site:a.test:a,b',
    'site:c.test:b,c',
    'site:nas.test:@file,b',
  ],
  'a route for all hosts to the guarded tasks': [
    { a: guarded(host) },
    { a: exempting(anyHost, high) },
    'guard:*:a',
    'guard:a.test:a',
    'site:nas.test:@file,a',
  ],
  'an open route for all hosts that replaces a guarded site': [
    { a: guarded(host) },
    { a: null, b: router(anyHost, low) },
    'guard:a.test:a,b',
  ],
  'an open copy of a guarded route for all hosts': [
    { a: guarded(anyHost, low) },
    { b: router(anyHost, { priority: '2' }) },
    'guard:*:a,b',
  ],
  'an open site that outranks a guarded path': [
    { a: guarded(api) },
    { b: router(host, high) },
    'guard:a.test/api:a,b',
    'site:a.test/api:a,b',
  ],
  'a site in front of its standby': [{ a: router(host, low) }, { b: mesh('a.test') }],
  'a site in front of a route of priority 2': [
    { a: router(host, { priority: '2' }) },
    { b: site },
    'site:a.test:a,b',
  ],
  'a second standby': [
    { a: router(host, low) },
    { b: router(host, low, 'first') },
    'site:a.test:a,b',
  ],
  'an open site in front of a guarded standby': [
    { a: guarded(host, low) },
    { b: site },
    'guard:a.test:a,b',
  ],
  'a route for all hosts in front of a standby': [
    { a: router(host, low) },
    { b: router(anyHost, { priority: '2' }) },
    'site:a.test:a,b',
  ],
  'a redirect of a site without HTTPS': [
    { a: { 'r.web.rule': host } },
    { b: toHttps },
    'site:a.test:a,b',
  ],

  'a TCP route of higher priority': [
    { a: stream('tcp', db) },
    { b: stream('tcp', { ...db, ...high }) },
    'site:tcp/db:a,b',
  ],
  'a removed allow list of a TCP route': [
    {
      a: {
        ...stream('tcp', { ...db, middlewares: 'lan' }),
        'traefik.tcp.middlewares.lan.ipallowlist.sourcerange': '10.0.0.1',
      },
    },
    { a: stream('tcp', db) },
    'guard:tcp/db:a',
  ],
  'a TCP route on the port of HTTP': [
    { a: mesh('a.test') },
    { b: stream('tcp', { ...db, entrypoints: 'web' }) },
    'site:a.test:a,b',
  ],
  'an HTTPS path on the host of a TCP route': [
    { a: passthrough },
    { b: router(api) },
    'site:tcp/a.test:a,b',
  ],
  'a TCP route behind an HTTPS site': [{ a: site }, { b: passthrough }],
  'a second UDP route': [
    { b: stream('udp', { entrypoints: 'dns' }, 'b') },
    { a: stream('udp', { entrypoints: 'dns' }, 'a') },
    'site:udp/dns:a,b',
  ],

  "a client certificate for another stack's host": [
    { a: site },
    { b: router(api, staff) },
    'site:a.test:a,b',
  ],
  'a path on a host that requires a certificate': [{ a: router(host, staff) }, { b: router(api) }],
  'a removed client certificate': [{ a: router(host, staff) }, { a: site }, 'guard:a.test:a'],
  'another CA': [
    { a: router(host, staff) },
    { a: router(host, { 'tls.options': 'guests@file' }) },
    'guard:a.test:a',
  ],
  'the removal of the router that requires the certificate': [
    { a: router(host, staff), b: router(api) },
    { a: null },
    'guard:a.test/api:b',
  ],
}

for (const [name, [before, change, ...ids]] of Object.entries(cases)) {
  const stops = ids.some((id) => !id.startsWith('warning'))
  test(`${stops ? 'stops' : 'does not stop'} for ${name}`, () => {
    assert.deepEqual(findingsOf(before, change), ids)
  })
}

const findingsOfAllowing = (allow: string) =>
  findingsOf({ a: mesh('a.test', { allow: '10.0.0.1' }) }, { a: mesh('a.test', { allow }) })

test('stops for an allow list that admits a whole address family, however it is written', () => {
  for (const allow of [
    '0.0.0.0/0',
    '10.0.0.1,::/0',
    '128.0.0.1/1,10.0.0.1,0.0.0.0/1',
    '::ffff:0:0/96',
    '2000::/3',
  ]) {
    assert.deepEqual(findingsOfAllowing(allow), ['guard:a.test:a'], allow)
  }
  assert.deepEqual(findingsOfAllowing('0.0.0.0/2,128.0.0.0/1,::/64'), [])
})

test('stops if too many rules overlap to compare them', () => {
  const routers = Array.from({ length: 150 }, (_, at) =>
    router(`Header(\`x\`,\`${at}\`)`, {}, `r${at}`),
  )
  assert.deepEqual(findingsOf({}, { a: Object.assign({}, ...routers) }), ['unchecked:routes'])
})

const withProject = { 'mesh.route.share-with': 'front' }

/** By case: the labels of the Compose project `front` and of the new stack `b`, and the ids of the risks. */
const projectCases: Record<string, [Labels, Labels, ...string[]]> = {
  'takes its host': [site, site, 'site:a.test:b,front'],
  'displaces it from its host by one path': [
    { ...site, ...sharing },
    router(api),
    'route:a.test:front',
  ],
  'displaces it from one of two hosts': [
    router(`${host} || Host(\`b.test\`)`),
    router(api),
    'route:a.test:front',
  ],
  'shares the host': [site, { ...router(api), ...withProject }],
  'succeeds it': [guarded(host), { ...guarded(host), ...withProject }],
  'succeeds it without its password': [
    guarded(host),
    { ...site, ...withProject },
    'guard:a.test:b,front',
  ],
  'succeeds it without its guard for all hosts': [
    { ...site, ...sharing, ...guarded('PathPrefix(`/admin`)', high, 'admin') },
    site,
    'guard:a.test/admin:b,front',
  ],
  'adds a host beside its catch-all': [router(anyHost, low), router(api)],
}

for (const [name, [project, stack, ...ids]] of Object.entries(projectCases)) {
  test(`beside a project, ${ids.length > 0 ? 'stops' : 'does not stop'} a stack that ${name}`, () => {
    const cluster = new OwnedEdge().run('front', 'web', project)
    const current = () => ({ edge: cluster.edge, ways: listWays(accessStateOf(cluster.view)) })
    const before = current()
    cluster.deploy('b', 'web', { ...stack, 's.web.loadbalancer.server.port': '80' })
    const { risks } = checkAccess(before, current(), new Set(['b_web']))
    assert.deepEqual(
      risks.map(({ id }) => id),
      ids,
    )
  })
}

test('names share-with as the remedy for a project that loses its host', () => {
  const cluster = new OwnedEdge().run('front', 'web', site)
  const before = cluster.edge
  cluster.deploy('b', 'web', mesh('a.test/api'))
  const { risks } = checkRoutes({ before, after: cluster.edge, changed: new Set(['b_web']) })
  assert.equal(
    refusalFor(risks).text.hint,
    'give b_web the label mesh.route.share-with=front, or add --accept route:a.test:front',
  )
})

test('tells the lists of mesh.route.allow in one stack apart by their sites', () => {
  const cluster = new OwnedEdge()
  cluster.deploy('a', 'web', mesh('a.test', { allow: '10.0.0.0/8' }))
  cluster.deploy('a', 'admin', mesh('a.test/admin', { allow: '10.0.0.1' }))
  const before = cluster.edge
  const ids = () =>
    checkRoutes({ before, after: cluster.edge, changed: new Set(['a_admin']) }).risks.map(
      ({ id }) => id,
    )

  cluster.removeService('a_admin')
  assert.deepEqual(ids(), ['guard:a.test/admin:a'])
  cluster.deploy('a', 'renamed', mesh('a.test/admin', { allow: '10.0.0.1,10.0.0.2' }))
  assert.deepEqual(ids(), [])
})

test('stops for a login that asks another service of the same stack', () => {
  const cluster = new OwnedEdge()
  for (const name of ['gate', 'docs']) cluster.deploy('sso', name)
  cluster.deploy('a', 'web', { ...asking('http://sso_gate/'), ...backend('web') })
  const before = cluster.edge
  cluster.deploy('a', 'web', { ...asking('http://sso_docs/'), ...backend('web') })

  const { risks } = checkRoutes({ before, after: cluster.edge, changed: new Set(['a_web']) })
  assert.deepEqual(
    risks.map(({ id }) => id),
    ['login:a.test:a,sso'],
  )
})

// This is no row of `cases`, because the router of `a.test/shop` must keep its identity, as in a cluster.
test("stops for a client certificate beside another stack's path that only redirects", () => {
  const cluster = new OwnedEdge().configure(settings)
  cluster.deploy('a', 'web', {
    ...router(`${host} && PathPrefix(\`/shop\`)`, {
      middlewares: 'moved',
      service: 'noop@internal',
    }),
    ...prefixed('m.moved.redirectregex', { regex: '.*', replacement: 'https://shop.test/' }),
    ...backend('web'),
  })
  const before = cluster.edge
  cluster.deploy('b', 'web', { ...router(api, staff, 'api'), ...backend('api') })

  const { risks } = checkRoutes({ before, after: cluster.edge, changed: new Set(['b_web']) })
  assert.deepEqual(
    risks.map(({ id }) => id),
    ['site:a.test/shop:a,b'],
  )
})
