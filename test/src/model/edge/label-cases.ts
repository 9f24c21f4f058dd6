// Labels with the requests that show their effect. The fast test gives them to the compiler and to
// the ingress's matchers; a long test also gives them to Traefik 3.

/** The labels of services by name, oldest first. `labelsOf` expands the short forms. */
export type ServiceLabels = Readonly<Record<string, Readonly<Record<string, string>>>>

/**
 * The service that responds, or the status with which the proxy responds itself. The values of
 * `LabelCase.shows` follow after spaces, with `-` for an absent one.
 */
export type Outcome = string | number

/** A URL, meshd's outcome, and Traefik 3's if that differs on purpose. Null: it varies. */
export type Probe = readonly [url: string, outcome: Outcome, traefik?: Outcome | null]

/** One row of the comparison. */
export interface LabelCase {
  readonly name: string
  readonly services: ServiceLabels
  readonly probes: readonly Probe[]
  /** Response fields. `>NAME` is a field of the request that the task got, and `>url` its target. */
  readonly shows?: readonly string[]
}

/** The port on which the tasks of every case listen. */
export const taskPort = 8080

const sections = { r: 'routers', s: 'services', m: 'middlewares' }

/**
 * Expands `r.`, `s.` and `m.` to the prefixes of HTTP routers, services and middlewares. It adds
 * `traefik.enable` and a port, unless the labels have their own.
 */
export function labelsOf(
  name: string,
  short: Readonly<Record<string, string>>,
): Record<string, string> {
  const entries = Object.entries(short).map(([key, value]): [string, string] => [
    key.replace(/^([rsm])\./, (_, letter: 'r' | 's' | 'm') => `traefik.http.${sections[letter]}.`),
    value,
  ])
  const hasPort = entries.some(([key]) => /\.server\.port$/i.test(key))
  return {
    'traefik.enable': 'true',
    ...(!hasPort && { [`traefik.http.services.${name}.loadbalancer.server.port`]: `${taskPort}` }),
    ...Object.fromEntries(entries),
  }
}

/** `user:test`, from `htpasswd -s`. */
export const htpasswd = 'user:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='

const port = `${taskPort}`
const hostA = 'Host(`a.test`)'
const auth = { 'm.auth.basicauth.users': htpasswd }

const rule = (text: string, ...probes: Probe[]): LabelCase => ({
  name: `the rule ${text}`,
  services: { a: { 'r.a.rule': text } },
  probes,
})

const labels = (name: string, a: Record<string, string>, ...probes: Probe[]): LabelCase => ({
  name,
  services: { a: { 'r.a.rule': hostA, ...a } },
  probes,
})

const plainOnly: Probe[] = [
  ['http://a.test/', 'a'],
  ['https://a.test/', 404],
]
const tlsOnly: Probe[] = [
  ['http://a.test/', 404],
  ['https://a.test/', 'a'],
]

/** A stack file gives an empty value for a variable that is not set. */
const valueCases: readonly LabelCase[] = [
  labels('an empty tls', { 'r.a.tls': '' }, ...tlsOnly),
  labels('an empty resolver', { 'r.a.tls.certresolver': '' }, ...tlsOnly),
  labels(
    'tls=false beside a resolver',
    { 'r.a.tls': 'false', 'r.a.tls.certresolver': 'le' },
    ...plainOnly,
  ),
  labels('tls=1', { 'r.a.tls': '1' }, ...plainOnly),
  labels('tls=TRUE', { 'r.a.tls': 'TRUE' }, ...tlsOnly),
  ...[
    'r.a.middlewares',
    'r.a.entrypoints',
    'r.a.service',
    'traefik.swarm.network',
    's.a.loadbalancer.server.scheme',
  ].map((label) => labels(`an empty ${label}`, { [label]: '' }, ...plainOnly)),
  ...[
    'traefik.enable',
    'r.a.priority',
    's.a.loadbalancer.passhostheader',
    's.a.loadbalancer.server.port',
  ].map((label) => labels(`an empty ${label}`, { [label]: '' }, ['http://a.test/', 404])),
  labels('an empty rule', { 'r.a.rule': '' }, ['http://a/', 'a']),
  labels('an empty compress', { 'r.a.middlewares': 'z', 'm.z.compress': '' }, [
    'http://a.test/',
    'a',
  ]),
  {
    ...labels(
      'sticky.cookie=false beside its name',
      { 's.a.loadbalancer.sticky.cookie': 'false', 's.a.loadbalancer.sticky.cookie.name': 'n' },
      ['http://a.test/', 'a -'],
    ),
    shows: ['set-cookie'],
  },
]

const ruleCases: readonly LabelCase[] = [
  rule('Host(`App.Test`)', ['http://APP.test:8443/', 'a'], ['http://app.test./', 'a']),
  rule('Host(`a.test.`)', ['http://a.test/', 'a'], ['http://b.test/', 404]),
  rule('Host(`a.test:8000`)', ['http://a.test:8000/', 404]),
  rule('Host(`a.test`, `b.test`)', ['http://b.test/', 'a', 404]),
  rule('Headers(`X-Probe`, `yes`)', ['http://a.test/', 'a', 404]),
  rule('Header(`X-Probe`, `yes`) && !Header(`X-Probe`, `no`)', ['http://a.test/', 'a']),
  labels('ruleSyntax=v2', { 'r.a.rule': 'Host(`a.test`, `b.test`)', 'r.a.ruleSyntax': 'v2' }, [
    'http://b.test/',
    'a',
  ]),
  rule(
    'HostRegexp(`{sub:[a-z]+}.w.test`)',
    ['http://x.w.test/', 'a', 404],
    ['http://1.w.test/', 404],
    ['http://x.wxtest/', 404],
  ),
  rule('HostRegexp(`{host:.+}`)', ['http://any.test/', 'a', 404]),
  rule('PathPrefix(`/{id:[0-9]{2}}`)', ['http://a.test/12/x', 'a', 404], ['http://a.test/x', 404]),
  rule('HostRegexp(`w\\.test`)', ['http://X.W.test.org:1/', 'a']),
  rule('HostRegexp(`^\\p{L}{2}\\.test$`)', ['http://ab.test/', 'a'], ['http://ab.test./', 404]),
  rule(
    'Host(`*.w.test`)',
    ['http://x.w.test/', 'a'],
    ['http://y.x.w.test/', 404],
    ['http://w.test/', 404],
  ),
  rule('Host(`*`)', ['http://x.w.test/', 'a', null]),
  rule('host(`a.test`) && Pathprefix("/x") && METHOD(`GET`)', ['http://a.test/x', 'a']),
  rule('pathPrefix(`/`)', ['http://a.test/', 404]),
  rule("Host('a.test')", ['http://a.test/', 404]),
  rule('Host(`a.test`) || Host(``)', ['http://a.test/', 404]),
  rule('Host(`a.test`) || HostRegexp(`(?=a)`)', ['http://a.test/', 404]),
  rule(
    'Host(`a.test`) || Host(`b.test`) && PathPrefix(`/x`)',
    ['http://a.test/', 'a'],
    ['http://b.test/', 404],
    ['http://b.test/x', 'a'],
  ),
  rule(
    '(Host(`a.test`) || Host(`b.test`)) && !Path(`/x`)',
    ['http://a.test/x', 404],
    ['http://b.test/x/', 'a'],
  ),
  rule(
    'PathPrefix(`/api`)',
    ['http://a.test/apix', 'a'],
    ['http://a.test/API', 404],
    ['http://a.test/%61pi', 'a'],
  ),
  rule('Path(`/a/c`)', ['http://a.test/a//b/../c', 'a'], ['http://a.test/a%2fc', 404]),
  rule('Query(`k`, `v`)', ['http://a.test/?k=v', 'a'], ['http://a.test/?k=w', 404]),
  rule('Query(`k=v`, `l=w`)', ['http://a.test/?k=v&l=w', 'a', 404], ['http://a.test/?k=v', 404]),
  rule('ClientIP(`127.0.0.0/8`) && !ClientIP(`10.0.0.1`)', ['http://a.test/', 'a']),
]

const precedenceCases: readonly LabelCase[] = [
  {
    name: 'the longer rule wins',
    services: { a: { 'r.a.rule': hostA }, b: { 'r.b.rule': 'PathPrefix(`/a-very-long-prefix`)' } },
    probes: [['http://a.test/a-very-long-prefix', 'b']],
  },
  {
    name: 'a negative priority',
    services: {
      a: { 'r.a.rule': hostA },
      b: { 'r.b.rule': `${hostA} && Path(\`/\`)`, 'r.b.priority': '-1' },
    },
    probes: [['http://a.test/', 'a']],
  },
  {
    name: 'equal priorities are ordered by name',
    services: { a: { 'r.z.rule': hostA }, b: { 'r.y.rule': hostA } },
    probes: [['http://a.test/', 'b', null]],
  },
  {
    name: 'an exact name wins over a wildcard',
    services: { a: { 'r.a.rule': 'Host(`*.w.test`)' }, b: { 'r.b.rule': 'Host(`x.w.test`)' } },
    probes: [
      ['http://x.w.test/', 'b', null],
      ['http://y.w.test/', 'a'],
    ],
  },
]

const labelCases: readonly LabelCase[] = [
  {
    name: 'keys in any case',
    services: {
      a: {
        'traefik.enable': 'True',
        'traefik.HTTP.Routers.a.Rule': hostA,
        's.a.loadBalancer.Server.Port': port,
      },
      b: { 'traefik.enable': '1', 'r.b.rule': 'Host(`b.test`)' },
    },
    probes: [
      ['http://a.test/', 'a'],
      ['http://b.test/', 'b'],
    ],
  },
  labels('traefik.enable=false', { 'traefik.enable': 'false' }, ['http://a.test/', 404]),
  labels('a reference in another case', { ...auth, 'r.a.middlewares': 'AUTH' }, [
    'http://a.test/',
    503,
    404,
  ]),
  labels('an unknown option of another router', { 'r.b.colour': 'red' }, ['http://a.test/', 404]),
  labels('an unknown option under swarm', { 'traefik.swarm.colour': 'red' }, [
    'http://a.test/',
    404,
  ]),
  labels('priority=high', { 'r.a.priority': 'high' }, ['http://a.test/', 404]),
  labels(
    'labels of v1',
    {
      'traefik.frontend.rule': 'Host:b.test',
      'traefik.port': '1',
      'traefik.constraint-label': 'x',
    },
    ['http://a.test/', 'a'],
    ['http://b.test/', 404],
  ),
  {
    name: 'the default rule',
    services: { stack_web: {} },
    probes: [['http://stack-web/', 'stack_web']],
  },
  labels(
    'two services, and a router that names none',
    {
      's.x.loadbalancer.server.port': port,
      's.y.loadbalancer.server.port': port,
      'r.b.rule': 'Host(`b.test`)',
      'r.b.service': 'y',
    },
    ['http://a.test/', 404],
    ['http://b.test/', 'a'],
  ),
  {
    name: 'a weight of 0 in one of two services that are balanced together',
    services: Object.fromEntries(
      Object.entries({ blue: '0', green: '1' }).map(([name, weight]) => [
        name,
        {
          'r.a.rule': hostA,
          's.x.loadbalancer.server.port': port,
          's.x.loadbalancer.server.weight': weight,
        },
      ]),
    ),
    probes: Array.from({ length: 8 }, (): Probe => ['http://a.test/', 'green']),
  },
  {
    name: 'one router name in two services',
    services: { b: { 'r.same.rule': hostA }, a: { 'r.same.rule': 'Host(`b.test`)' } },
    probes: [
      ['http://a.test/', 'b', 404],
      ['http://b.test/', 'a', 404],
    ],
  },
  {
    name: 'one middleware name in two services',
    services: {
      a: { 'r.a.rule': hostA, 'r.a.middlewares': 'auth', 'm.auth.compress': 'true' },
      b: { 'r.b.rule': 'Host(`b.test`)', 'r.b.middlewares': 'auth', ...auth },
    },
    probes: [
      ['http://a.test/', 'a', 404],
      ['http://b.test/', 401, 404],
    ],
  },
  {
    name: "another service's middleware and backend",
    services: {
      a: {
        'r.a.rule': hostA,
        'r.a.middlewares': 'auth',
        'r.c.rule': 'Host(`c.test`)',
        'r.c.service': 'b',
      },
      b: auth,
    },
    probes: [
      ['http://a.test/', 401],
      ['http://c.test/', 'b'],
    ],
  },
  labels(
    'a missing middleware above a lower router',
    { 'r.admin.rule': `${hostA} && Path(\`/admin\`)`, 'r.admin.middlewares': 'auth' },
    ['http://a.test/admin', 503, 'a'],
    ['http://a.test/', 'a'],
  ),
  labels(
    'two kinds under one name',
    { ...auth, 'm.auth.compress': 'true', 'r.a.middlewares': 'auth' },
    ['http://a.test/', 503, 404],
  ),
  labels('NAME@swarm', { ...auth, 'r.a.middlewares': 'auth@swarm' }, ['http://a.test/', 401]),
  labels('NAME@docker', { ...auth, 'r.a.middlewares': 'auth@docker' }, [
    'http://a.test/',
    401,
    404,
  ]),
  labels(
    'a chain',
    {
      ...auth,
      'm.all.chain.middlewares': 'gzip, auth',
      'm.gzip.compress': 'true',
      'r.a.middlewares': 'all',
    },
    ['http://a.test/', 401],
  ),
  labels('an unknown entry point beside a known one', { 'r.a.entrypoints': 'x,web' }, [
    'http://a.test/',
    'a',
  ]),
  labels('another entry point', { 'r.a.entrypoints': 'websecure' }, ['http://a.test/', 404]),
  labels('no tls label', {}, ['http://a.test/', 'a'], ['https://a.test/', 404]),
  labels('tls=false', { 'r.a.tls': 'false' }, ['http://a.test/', 'a'], ['https://a.test/', 404]),
  labels('tls=true', { 'r.a.tls': 'true' }, ['http://a.test/', 404], ['https://a.test/', 'a']),
  labels(
    'only a resolver',
    { 'r.a.tls.certresolver': 'le' },
    ['http://a.test/', 404],
    ['https://a.test/', 'a'],
  ),
  labels('noop@internal', { 'r.a.service': 'noop@internal' }, ['http://a.test/', 418]),
  labels('redirectscheme', { 'r.a.middlewares': 'm', 'm.m.redirectscheme.scheme': 'https' }, [
    'http://a.test/',
    302,
  ]),
  labels('sslredirect', { 'r.a.middlewares': 'm', 'm.m.headers.sslredirect': 'true' }, [
    'http://a.test/',
    301,
    'a',
  ]),
  labels(
    'ipwhitelist',
    { 'r.a.middlewares': 'm', 'm.m.ipwhitelist.sourcerange': '10.0.0.0/8, 192.0.2.1' },
    ['http://a.test/', 403],
  ),
]

const guardedPath = {
  ...auth,
  'r.admin.rule': `${hostA} && PathPrefix(\`/admin\`)`,
  'r.admin.middlewares': 'auth',
}
const guardedSite = { ...auth, 'r.a.rule': hostA, 'r.a.middlewares': 'auth' }
const sameSite = { 'r.b.rule': hostA, 'r.b.priority': '99' }
const backendApp = { 's.app.loadbalancer.server.port': port }

/** Each service is a stack of its own. */
const guardCases: readonly LabelCase[] = [
  labels('an escaped slash beside a guarded path', guardedPath, ['http://a.test/a%2Fb', 400, 'a']),
  labels(
    'an escaped slash that a label allows',
    { ...guardedPath, 'mesh.route.escaped-separators': 'allow' },
    ['http://a.test/a%2Fb', 'a'],
    ['http://a.test/admin', 401],
  ),
  labels(
    'a kept path beside a guarded one',
    { ...guardedPath, 'mesh.route.sanitize-path': 'false' },
    ['http://a.test/b//c', 'a'],
    ['http://a.test//b/admin', 400, 'a'],
  ),
  labels(
    'an escaped slash that encodedcharacters allows',
    { ...guardedPath, 'r.a.middlewares': 'e', 'm.e.encodedcharacters.allowencodedslash': 'true' },
    ['http://a.test/a%2Fb', 'a'],
    ...['5C', '00', '3b', '25', '3F', '23'].map((hex): Probe => [`http://a.test/a%${hex}`, 400]),
    ['http://a.test/a%20b?%25', 'a'],
  ),
  {
    name: "a higher router for another service's guarded site",
    services: { a: guardedSite, b: sameSite },
    probes: [['http://a.test/', 'b']],
  },
  {
    name: 'a router for a longer path of a guarded site',
    services: { a: guardedSite, b: { 'r.b.rule': `${hostA} && PathPrefix(\`/oauth2/\`)` } },
    probes: [
      ['http://a.test/', 401],
      ['http://a.test/oauth2/start', 'b'],
    ],
  },
  {
    name: 'one backend name in a guarded and in an open service',
    services: {
      a: { ...guardedSite, ...backendApp },
      b: { 'r.b.rule': 'Host(`b.test`)', ...backendApp },
    },
    probes: Array.from({ length: 8 }, (): Probe => ['http://b.test/', 'b', null]),
  },
  {
    name: 'a missing middleware on a pattern for all hosts',
    services: {
      a: { 'r.a.rule': hostA },
      b: { 'r.b.rule': 'HostRegexp(`^.+$`)', 'r.b.middlewares': 'auht' },
    },
    probes: [['http://a.test/', 503, 'a']],
  },
]

const middleware = (
  options: Record<string, string>,
  shows: string[],
  ...probes: Probe[]
): LabelCase => {
  const prefixed = Object.entries(options).map(([key, value]) => [`m.m.${key}`, value] as const)
  const a = { 'r.a.middlewares': 'm', 'r.s.middlewares': 'm', 'r.s.rule': hostA, 'r.s.tls': 'true' }
  return {
    ...labels(
      Object.keys(options).join(', '),
      { ...a, ...Object.fromEntries(prefixed) },
      ...probes,
    ),
    shows,
  }
}

const middlewareCases: readonly LabelCase[] = [
  middleware(
    { 'redirectscheme.scheme': 'https', 'redirectscheme.permanent': 'true' },
    ['location'],
    ['http://a.test:8000/p?q=1', '301 https://a.test/p?q=1'],
    ['https://a.test/', 'a -'],
  ),
  middleware(
    {
      'redirectregex.regex': '^http://a.test/old/(.*)',
      'redirectregex.replacement': 'http://b.test/${1}',
    },
    ['location'],
    ['http://a.test/old/x?q', '302 http://b.test/x?q'],
    ['http://a.test/x', 'a -'],
  ),
  middleware(
    { 'stripprefix.prefixes': '/v1, /api' },
    ['>url', '>x-forwarded-prefix'],
    ['http://a.test/api/x', 'a /x /api'],
    ['http://a.test/apix', 'a /x /api'],
    ['http://a.test/other', 'a /other -'],
  ),
  middleware({ 'stripprefixregex.regex': '/v[0-9]+' }, ['>url'], ['http://a.test/v2/x', 'a /x']),
  middleware({ 'addprefix.prefix': '/app' }, ['>url'], ['http://a.test/x?q', 'a /app/x?q']),
  middleware({ 'replacepath.path': '/new' }, ['>url'], ['http://a.test/x?q', 'a /new?q']),
  middleware(
    { 'replacepathregex.regex': '^/old/(.*)', 'replacepathregex.replacement': '/new/$1' },
    ['>url', '>x-replaced-path'],
    ['http://a.test/old/x?q', 'a /new/x?q /old/x'],
  ),
  middleware(
    { 'basicauth.users': htpasswd },
    ['www-authenticate'],
    ['http://a.test/', '401 Basic realm="traefik"'],
  ),
  middleware(
    {
      'headers.customrequestheaders.X-Probe': '',
      'headers.customRequestHeaders.X-Forwarded-Proto': 'https',
      'headers.customresponseheaders.X-A': 'b,c',
    },
    ['>x-probe', '>x-forwarded-proto', 'x-a'],
    ['http://a.test/', 'a - https b,c'],
  ),
  middleware(
    {
      'headers.stsseconds': '300',
      'headers.stsincludesubdomains': 'true',
      'headers.stspreload': 'true',
    },
    ['strict-transport-security'],
    ['https://a.test/', 'a max-age=300; includeSubDomains; preload'],
    ['http://a.test/', 'a -'],
  ),
  middleware(
    {
      'headers.framedeny': 'true',
      'headers.contenttypenosniff': 'true',
      'headers.browserxssfilter': 'true',
      'headers.referrerpolicy': 'origin',
    },
    ['x-frame-options', 'x-content-type-options', 'x-xss-protection', 'referrer-policy'],
    ['http://a.test/', 'a DENY nosniff 1; mode=block origin'],
  ),
  middleware(
    { 'headers.accesscontrolalloworiginlist': '*' },
    ['access-control-allow-origin'],
    ['http://a.test/', 'a *'],
  ),
  middleware(
    { 'compress.minresponsebodybytes': '10' },
    ['content-encoding'],
    ['http://a.test/', 'a gzip'],
  ),
  middleware(
    { 'ratelimit.average': '1', 'ratelimit.period': '1h', 'ratelimit.burst': '2' },
    [],
    ['http://a.test/', 'a'],
    ['http://a.test/', 'a'],
    ['http://a.test/', 429],
  ),
  middleware({ 'forwardauth.address': 'http://127.0.0.1:1/verify' }, [], ['http://a.test/', 500]),
]

/** All rows. */
export const allCases: readonly LabelCase[] = [
  ...ruleCases,
  ...valueCases,
  ...precedenceCases,
  ...labelCases,
  ...guardCases,
  ...middlewareCases,
]
