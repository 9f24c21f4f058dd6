// The requests that `traefik-requests.test.ts` sends to Traefik 3 and to meshd.
import { hashSync } from 'bcryptjs'

/** A request, and how the two proxies differ on it. */
export interface ComparedRequest {
  readonly path?: string
  readonly method?: string
  /** Appended to the Host field, such as `:8000`. */
  readonly port?: string
  readonly isTls?: boolean
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: string
  /** Of meshd's response. The default is 200. */
  readonly status?: number
  /** The proxy writes the response itself, although a server has got a request. */
  readonly isLocalReply?: boolean
  /** Traefik's value and meshd's, by the name of an observation such as `task url`. */
  readonly differences?: Readonly<Record<string, readonly [string | undefined, string | undefined]>>
}

/** The options of one middleware and one service, without their prefixes. */
interface RequestCase {
  readonly name: string
  readonly middleware?: Readonly<Record<string, string>>
  /** A second middleware, which follows the first. */
  readonly next?: Readonly<Record<string, string>>
  readonly service?: Readonly<Record<string, string>>
  readonly requests: readonly ComparedRequest[]
}

/** Where the server for `forwardauth` listens. */
export const authAddress = { host: '127.0.78.2', port: 9091 }

const authUrl = `http://${authAddress.host}:${authAddress.port}`
const paths = (...list: string[]): ComparedRequest[] => list.map((path) => ({ path }))
const basic = (credentials: string): ComparedRequest['headers'] & object => ({
  authorization: `Basic ${Buffer.from(credentials).toString('base64')}`,
})
const accepting = (
  codings: string,
  path = '/?size=1024&content-type=text/plain',
): ComparedRequest => ({
  path,
  headers: { 'accept-encoding': codings },
})
const origin = 'https://x.test'
const users = [
  `bcrypt:${hashSync('test', 4)}`,
  'apr1:$apr1$saltsalt$NBMPZFGR7yazCdGvlWJji1',
  'md5:$1$saltsalt$tTWg0JeO/sYmHvtKmZE8c.',
  'sha:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=',
]

/** The cases. The first has no middleware. */
export const requestCases: readonly RequestCase[] = [
  {
    name: 'paths',
    requests: [
      ...paths('/a//b/../c', '/a/./b/.', '/a/b/', '/a/b/..', '/../a', '/a/%2e%2E/b', '/a/..b/...'),
      ...paths('/%61pi', '/x%7Ey', '/a%2fb', '/x%c3%a9', '/%20%23%25%3B%3F%5C', '/a|b\\c', '/[a]'),
      ...paths('/a;b=c/@:,!*', '/%21%40%2A', '/a?', '//x?/../%61//'),
      { path: '/%zz', status: 400 },
      { path: '/?a=1;b=2', differences: { 'task url': ['/?a=1&b=2', '/?a=1;b=2'] } },
    ],
  },
  {
    name: 'forwarded fields',
    requests: [
      {},
      { port: ':8000' },
      { port: '.' },
      { isTls: true },
      { method: 'POST', body: 'data' },
      { headers: { 'x-forwarded-for': '192.0.2.1', 'x-real-ip': '192.0.2.1', via: '1.1 front' } },
      {
        headers: {
          'x-forwarded-proto': 'https',
          'x-forwarded-host': 'b',
          'x-forwarded-prefix': '/p',
        },
      },
      { headers: { connection: 'x-hop, x-real-ip', 'x-hop': '1' } },
      {
        headers: { forwarded: 'for=192.0.2.1' },
        differences: { 'task forwarded': ['for=192.0.2.1', undefined] },
      },
      {
        headers: { connection: 'Upgrade', upgrade: 'websocket' },
        status: 101,
        differences: { 'task x-forwarded-proto': ['ws', 'http'] },
      },
    ],
  },
  {
    name: 'passhostheader',
    service: { passhostheader: 'false' },
    requests: [{ differences: { 'task host': ['127.0.78.1:8080', '127.0.0.1:8080'] } }],
  },
  { name: 'sticky.cookie', service: { 'sticky.cookie': 'true' }, requests: [{}] },
  {
    name: 'redirectscheme after wss',
    middleware: { 'headers.customrequestheaders.X-Forwarded-Proto': 'wss' },
    next: { 'redirectscheme.scheme': 'https' },
    requests: [{ headers: { connection: 'Upgrade', upgrade: 'websocket' }, status: 101 }],
  },
  {
    name: 'redirectscheme',
    middleware: { 'redirectscheme.scheme': 'https' },
    requests: [
      { path: '/p?q=1', port: ':8000', status: 302 },
      { method: 'HEAD', status: 307 },
      { method: 'POST', status: 307 },
      { isTls: true },
      { isTls: true, port: ':443' },
      { isTls: true, port: ':8443', status: 302 },
    ],
  },
  {
    name: 'redirectscheme with a port',
    middleware: {
      'redirectscheme.scheme': 'https',
      'redirectscheme.port': '8443',
      'redirectscheme.permanent': 'true',
    },
    requests: [
      { status: 301 },
      { method: 'POST', status: 308 },
      { isTls: true, status: 301 },
      { isTls: true, port: ':8443' },
    ],
  },
  {
    name: 'redirectregex',
    middleware: {
      'redirectregex.regex': '^(https?)://[^/:]+(:\\d+)?/old/(.*)',
      'redirectregex.replacement': '${1}://b.test$2/${3}$4',
    },
    requests: [
      { path: '/old/a%20b?q=1', port: ':81', status: 302 },
      { path: '/old/', method: 'POST', isTls: true, status: 307 },
      { path: '/new' },
    ],
  },
  ...[{ 'stripprefix.prefixes': '/v1,/api' }, { 'stripprefixregex.regex': '/v1,/a[a-z]i' }].map(
    (middleware) => ({
      name: Object.keys(middleware).join(),
      middleware,
      requests: paths('/api/x?q', '/api', '/apix', '/other/api', '/api/a%2Fb%20c', '/%61pi/x'),
    }),
  ),
  ...[{}, { 'stripprefix.forceslash': 'true' }].map((option) => ({
    name: `stripprefix before addprefix ${Object.keys(option).join()}`,
    middleware: { 'stripprefix.prefixes': '/api', ...option },
    next: { 'addprefix.prefix': '/v1' },
    requests: paths('/api', '/api/', '/api/x', '/'),
  })),
  {
    name: 'replacepathregex with an escape',
    middleware: { 'replacepathregex.regex': '^/a%20(.*)', 'replacepathregex.replacement': '/$1' },
    requests: paths('/a%20b%20c'),
  },
  {
    name: 'addprefix',
    middleware: { 'addprefix.prefix': '/v1' },
    requests: paths('/', '/a%2Fb?q'),
  },
  { name: 'replacepath', middleware: { 'replacepath.path': '/new' }, requests: paths('/a%20b?q') },
  {
    name: 'replacepathregex',
    middleware: {
      'replacepathregex.regex': '^/old/(.*)',
      'replacepathregex.replacement': '/new/$1',
    },
    requests: paths('/old/x?q', '/old/a%20b', '/old/%C3%A9', '/x'),
  },
  {
    name: 'basicauth',
    middleware: { 'basicauth.users': users.join() },
    requests: [
      ...['bcrypt', 'apr1', 'md5', 'sha'].map((user) => ({ headers: basic(`${user}:test`) })),
      { status: 401 },
      { headers: basic('sha:wrong'), status: 401 },
      { headers: basic('unknown:test'), status: 401 },
    ],
  },
  {
    name: 'basicauth with options',
    middleware: {
      'basicauth.users': users.join(),
      'basicauth.realm': 'the office',
      'basicauth.removeheader': 'true',
      'basicauth.headerfield': 'X-User',
    },
    requests: [{ status: 401 }, { headers: { ...basic('sha:test'), 'x-user': 'root' } }],
  },
  {
    name: 'headers',
    middleware: {
      'headers.customrequestheaders.X-Set': 'ours',
      'headers.customrequestheaders.X-Gone': '',
      'headers.customrequestheaders.X-Forwarded-Proto': 'https',
      'headers.customresponseheaders.X-Set': 'ours',
      'headers.customresponseheaders.X-Gone': '',
      'headers.framedeny': 'true',
      'headers.contenttypenosniff': 'true',
      'headers.browserxssfilter': 'true',
      'headers.referrerpolicy': 'same-origin',
    },
    requests: [
      { headers: { 'x-set': 'theirs', 'x-gone': '1' } },
      { path: '/?x-set=task&x-gone=1&x-frame-options=SAMEORIGIN' },
    ],
  },
  {
    name: 'headers with STS',
    middleware: {
      'headers.stsseconds': '300',
      'headers.stsincludesubdomains': 'true',
      'headers.stspreload': 'true',
    },
    requests: [{}, { isTls: true }],
  },
  {
    name: 'headers that override security options',
    middleware: {
      'headers.framedeny': 'true',
      'headers.contenttypenosniff': 'true',
      'headers.stsseconds': '300',
      'headers.customresponseheaders.X-Frame-Options': 'SAMEORIGIN',
      'headers.customresponseheaders.X-Content-Type-Options': '',
      'headers.customresponseheaders.Strict-Transport-Security': 'max-age=1',
    },
    requests: [{}, { isTls: true }],
  },
  {
    name: 'headers behind a proxy',
    middleware: {
      'headers.stsseconds': '300',
      'headers.sslproxyheaders.X-Tls': 'on',
      'headers.allowedhosts': 'Good.test',
      'headers.hostsproxyheaders': 'X-Host',
      'headers.customrequestheaders.X-Forwarded-For': '',
    },
    requests: [
      { status: 500 },
      { headers: { 'x-host': 'good.test:80' }, status: 500 },
      { headers: { 'x-host': 'GOOD.test' } },
      { headers: { 'x-host': 'good.test', 'x-tls': 'on' } },
    ],
  },
  {
    name: 'headers with CORS',
    middleware: {
      'headers.accesscontrolalloworiginlist': origin,
      'headers.accesscontrolalloworiginlistregex': '^https://.+\\.y\\.test$',
      'headers.accesscontrolallowmethods': 'GET,PUT',
      'headers.accesscontrolallowheaders': 'X-A,X-B',
      'headers.accesscontrolexposeheaders': 'X-C',
      'headers.accesscontrolallowcredentials': 'true',
      'headers.accesscontrolmaxage': '0',
      'headers.addvaryheader': 'true',
    },
    requests: [
      {},
      ...[origin, 'https://a.y.test', 'https://z.test'].flatMap((each) => [
        { headers: { origin: each } },
        { method: 'OPTIONS', headers: { origin: each, 'access-control-request-method': 'PUT' } },
      ]),
      { method: 'OPTIONS', headers: { origin } },
    ],
  },
  {
    name: 'headers with CORS, credentials and wildcards',
    middleware: {
      'headers.accesscontrolalloworiginlist': origin,
      'headers.accesscontrolallowmethods': '*',
      'headers.accesscontrolallowheaders': '*',
      'headers.accesscontrolallowcredentials': 'true',
      'headers.customrequestheaders.Origin': '',
    },
    requests: [
      { headers: { origin } },
      {
        method: 'OPTIONS',
        headers: {
          origin,
          'access-control-request-method': 'PUT',
          'access-control-request-headers': 'x-a',
        },
        // Traefik fixed these three in 3.7.6, which is newer than the Traefik of the tests.
        differences: {
          'response access-control-allow-methods': ['*', 'PUT'],
          'response access-control-allow-headers': ['*', 'x-a'],
          'response access-control-max-age': ['0', undefined],
        },
      },
    ],
  },
  {
    name: 'forwardauth',
    middleware: {
      'forwardauth.address': `http://${authAddress.host}:${authAddress.port}/verify?a=1`,
      'forwardauth.authresponseheaders': 'X-User',
      'forwardauth.authresponseheadersregex': '^X-Auth-',
      'forwardauth.addauthcookiestoresponse': 's',
    },
    requests: [
      { headers: { 'user-agent': 'test' }, status: 302 },
      {
        path: '/a/../b?c',
        method: 'POST',
        body: 'data',
        headers: { cookie: 'user', 'user-agent': 'test' },
      },
      {
        isTls: true,
        headers: { cookie: 'guest', 'x-user': 'root', 'x-auth-role': 'root', 'user-agent': 'test' },
      },
    ],
  },
  ...[
    {},
    { 'forwardauth.preservelocationheader': 'true' },
    { 'forwardauth.trustforwardheader': 'false' },
    {
      'forwardauth.trustforwardheader': 'true',
      'forwardauth.authrequestheaders': 'User-Agent,Accept-Encoding',
    },
  ].map((options) => ({
    name: `forwardauth with a relative location ${Object.keys(options).join()}`,
    middleware: { 'forwardauth.address': `${authUrl}/a/verify?location=../login`, ...options },
    requests: [{ port: ':8000', headers: { 'user-agent': 'test', 'x-other': '1' }, status: 302 }],
  })),
  {
    name: 'forwardauth with authsigninurl',
    middleware: {
      'forwardauth.address': `${authUrl}/?status=401`,
      'forwardauth.authsigninurl': 'https://login.test/start',
    },
    requests: [{ headers: { 'user-agent': 'test' }, status: 302, isLocalReply: true }],
  },
  {
    name: 'forwardauth with maxresponsebodysize',
    middleware: { 'forwardauth.address': authUrl, 'forwardauth.maxresponsebodysize': '4' },
    requests: [
      { headers: { cookie: 'user', 'user-agent': 'test' }, status: 401, isLocalReply: true },
    ],
  },
  {
    name: 'forwardauth without a server',
    middleware: { 'forwardauth.address': 'http://127.0.0.1:1/' },
    requests: [{ status: 500 }],
  },
  {
    name: 'ipallowlist',
    middleware: { 'ipallowlist.sourcerange': '192.0.2.0/24' },
    requests: [{ headers: { 'x-forwarded-for': '192.0.2.1' }, status: 403 }],
  },
  { name: 'ipwhitelist', middleware: { 'ipwhitelist.sourcerange': '127.0.0.0/8' }, requests: [{}] },
  {
    name: 'ratelimit',
    middleware: { 'ratelimit.average': '1', 'ratelimit.period': '1h', 'ratelimit.burst': '2' },
    requests: [{}, {}, { status: 429 }],
  },
  {
    name: 'buffering',
    middleware: { 'buffering.maxrequestbodybytes': '4' },
    requests: [
      { method: 'POST', body: '1234' },
      { method: 'POST', body: '12345', status: 413 },
      { method: 'POST', body: '1234', headers: { 'transfer-encoding': 'chunked' } },
      { method: 'POST', body: '12345', headers: { 'transfer-encoding': 'chunked' }, status: 413 },
    ],
  },
  {
    name: 'buffering with maxresponsebodybytes',
    middleware: { 'buffering.maxresponsebodybytes': '10000' },
    requests: [
      { path: '/?size=100&transfer-encoding=chunked' },
      { path: '/?size=10000' },
      // Traefik adds a length only to a body of up to 2 KiB.
      {
        path: '/?size=10000&transfer-encoding=chunked',
        differences: { 'response content-length': [undefined, '10000'] },
      },
      { path: '/?size=10001', status: 500, isLocalReply: true },
      { path: '/?size=10001&transfer-encoding=chunked', status: 500, isLocalReply: true },
    ],
  },
  {
    name: 'errors with errorrequestheaders',
    middleware: {
      'errors.status': '200',
      'errors.service': 'c0',
      'errors.query': '/page',
      'errors.errorrequestheaders': 'X-Sent,Accept-Encoding',
    },
    requests: [{ headers: { 'x-sent': '1', cookie: 'secret' } }],
  },
  {
    name: 'compress with defaultencoding',
    middleware: { 'compress.defaultencoding': 'br' },
    requests: [accepting('*'), accepting('gzip')],
  },
  {
    name: 'compress',
    middleware: { compress: 'true' },
    requests: [
      ...['gzip', 'br', 'zstd', 'gzip;q=0.5, br'].map((each) => accepting(each)),
      accepting('gzip', '/?size=1023&content-type=text/plain'),
      accepting('gzip', '/?size=2000&content-type=image/bmp&accept-ranges=bytes'),
      accepting('gzip, deflate, br, zstd'),
      {
        ...accepting('gzip', '/?size=2000&content-type=image/png'),
        differences: {
          'response content-encoding': ['gzip', undefined],
          'response content-length': [undefined, '2000'],
          'response vary': ['Accept-Encoding', undefined],
        },
      },
      // meshd sends Vary exactly if another Accept-Encoding could change the response.
      {
        ...accepting('identity'),
        differences: { 'response vary': [undefined, 'Accept-Encoding'] },
      },
      {
        ...accepting('gzip', '/?size=2000&content-encoding=br'),
        differences: { 'response vary': ['Accept-Encoding', undefined] },
      },
      {
        ...accepting('*'),
        differences: {
          'response content-encoding': [undefined, 'gzip'],
          'response content-length': ['1024', undefined],
        },
      },
      {
        ...accepting('gzip', '/?size=2000&content-type=text/event-stream'),
        differences: {
          'response content-encoding': ['gzip', undefined],
          'response content-length': [undefined, '2000'],
          'response vary': ['Accept-Encoding', undefined],
        },
      },
    ],
  },
]
