import assert from 'node:assert/strict'
import { test } from 'node:test'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import { findIneffectiveLabel, labelTable, parseMeshLabels } from '#model/labels/mesh-labels.ts'

test('parses options per published port, and the drain time', () => {
  const parsed = parseMeshLabels({
    'com.example.team': 'a',
    'mesh.drain': '1m30s',
    'mesh.prefer': 'local',
    'mesh.ingress.8080.balance': 'least',
    'mesh.ingress.8080.proxy-protocol': 'v2',
    'mesh.ingress.8080.protocol': 'tcp',
    'mesh.ingress.9090.proxy-protocol': 'v1',
  })
  assert.deepEqual(parsed.problems, [])
  assert.equal(parsed.drainMs, 90_000)
  assert.equal(parsed.prefersLocal, true)
  assert.deepEqual(parsed.ingress.get(8080), {
    ...defaultIngressOptions,
    balance: 'least',
    proxyProtocol: 'v2',
  })
  assert.deepEqual(parsed.ingress.get(9090), { ...defaultIngressOptions, proxyProtocol: 'v1' })
})

test('parses addresses, networks, timeouts and limits', () => {
  const { ingress, problems } = parseMeshLabels({
    'mesh.ingress.80.listen': '10.0.0.1, ::1,10.0.0.1,0:0::1,::ffff:10.0.0.1',
    'mesh.ingress.80.trust': '10.0.0.0/8,fd00::/8,192.0.2.7',
    'mesh.ingress.80.connect-timeout': '1.5s',
    'mesh.ingress.80.idle-timeout': '5m',
    'mesh.ingress.80.max-connections': '1000',
    'mesh.ingress.80.max-connections-per-source': '20',
  })
  assert.deepEqual(problems, [])
  assert.deepEqual(ingress.get(80), {
    ...defaultIngressOptions,
    listen: ['10.0.0.1', '::1'],
    trust: ['10.0.0.0/8', 'fd00::/8', '192.0.2.7'],
    connectTimeoutMs: 1500,
    idleTimeoutMs: 300_000,
    maxConnections: 1000,
    maxConnectionsPerSource: 20,
  })
})

test('reports a label that has no effect on the published ports', () => {
  const web = { TargetPort: 80, PublishedPort: 8080, Protocol: 'tcp' } as const
  const dns = { TargetPort: 53, PublishedPort: 53, Protocol: 'udp' } as const
  const check = (option: string, ports = [web, dns]): string | null =>
    findIneffectiveLabel({ [`mesh.ingress.${option}`]: 'x' }, ports)
  assert.equal(check('8080.trust'), null)
  assert.equal(check('53.idle-timeout'), null)
  assert.equal(check('53.trust'), 'mesh.ingress.53.trust has no effect on port 53/udp')
  assert.match(check('81.listen') ?? '', /the service publishes port 8080, 53$/)
  assert.match(check('81.listen', []) ?? '', /the service publishes no port$/)
})

test('ignores labels without the mesh prefix', () => {
  const parsed = parseMeshLabels({ meshy: 'x', 'com.mesh.ingress': 'y', 'traefik.enable': 'true' })
  assert.deepEqual(parsed, {
    ingress: new Map(),
    drainMs: null,
    updateDeadlineMs: null,
    rescheduleMs: null,
    jobTimeoutMs: null,
    container: {},
    schedule: null,
    traffic: { canary: null, sleep: null, scale: null, rebalances: null },
    isStopped: false,
    listsUnhealthyTasks: false,
    callersWait: true,
    maxRequests: null,
    prefersLocal: false,
    siteLabel: null,
    problems: [],
  })
})

const invalid = [
  ['mesh.ingress.80.balanc', 'least', 'unknown', 'mesh.ingress.80.balance?'],
  ['mesh.ingres.80.balance', 'least', 'unknown', 'mesh.ingress.80.balance?'],
  ['mesh.ingress.80.proxyprotocol', 'v2', 'unknown', 'mesh.ingress.80.proxy-protocol?'],
  ['mesh.ingress.123456.balanc', 'x', 'unknown', 'mesh.ingress.<published port>.balance?'],
  ['mesh.ingress.80', 'x', 'unknown', 'mesh.ingress.80.'],
  ['mesh.ingress.070.balance', 'least', 'unknown', 'balance?'],
  ['mesh.ingress.99999.balance', 'least', 'unknown', 'balance?'],
  ['mesh.ingress.web.balance', 'least', 'unknown', 'mesh.ingress.<published port>.balance?'],
  ['mesh.ingress.80.toString', 'x', 'unknown', 'mesh.ingress.80.'],
  ['mesh.ingress.PORT.balance', 'least', 'unknown', 'mesh.ingress.<published port>.balance?'],
  ['mesh.route', 'a.test:80,a.test:81', 'malformed', 'a.test is listed twice'],
  ['mesh.volume.cache', 'cache', 'malformed', 'mount targets'],
  ['mesh.sleep.timeout', '5s', 'no-effect', 'without mesh.sleep'],
  ['mesh.drian', '5s', 'unknown', 'mesh.drain?'],
  ['mesh.', '', 'unknown', 'mesh.wait?'],
  ['mesh.drain', '5', 'malformed', 'a duration such as 10s'],
  ['mesh.drain', '-5s', 'malformed', 'a duration such as 10s'],
  ['mesh.prefer', 'locl', 'malformed', 'any, local or node.labels.NAME'],
  ['mesh.prefer', 'node.labels.site==home', 'malformed', 'any, local or node.labels.NAME'],
  ['mesh.discovery', 'startd', 'malformed', 'mesh.discovery=started?'],
  ['mesh.ingress.80.proxy-protocol', '2', 'malformed', 'v1, v2 or none'],
  ['mesh.ingress.80.proxy-protocol', 'off', 'malformed', 'v1, v2 or none'],
  ['mesh.ingress.80.protocol', 'TCP', 'malformed', 'tcp'],
  ['mesh.ingress.80.balance', 'rr', 'malformed', 'least, round-robin or source-hash'],
  ['mesh.ingress.80.trust', '10.0.0.0/33', 'malformed', 'addresses or CIDRs'],
  ['mesh.ingress.80.trust', '010.0.0.1', 'malformed', 'no leading zeros'],
  ['mesh.ingress.80.listen', '10.0.0.07', 'malformed', 'no leading zeros'],
  ['mesh.ingress.80.listen', 'fe80::1', 'malformed', 'link-local'],
  ['mesh.ingress.80.listen', '224.0.0.1', 'malformed', 'unicast'],
  ['mesh.ingress.80.trust', '', 'malformed', 'addresses or CIDRs'],
  ['mesh.ingress.80.header-timeout', '0s', 'malformed', 'a duration such as 10s'],
  ['mesh.ingress.80.header-timout', '5s', 'unknown', 'mesh.ingress.80.header-timeout?'],
  ['mesh.ingress.80.max-header-size', '2m', 'malformed', '1k to 1m'],
  ['mesh.ingress.80.max-body-size', 'lots', 'malformed', 'a size such as 10m'],
  ['mesh.ingress.80.listen', 'eth0', 'malformed', 'IP addresses'],
  ['mesh.ingress.80.listen', '10.0.0.0/8', 'malformed', 'IP addresses'],
  ['mesh.ingress.80.listen', '', 'malformed', 'IP addresses'],
  ['mesh.ingress.80.trust', '10.0.0.0/33', 'malformed', 'CIDRs such as 10.0.0.0/8'],
  ['mesh.ingress.80.idle-timeout', 'off', 'malformed', 'or none'],
  ['mesh.ingress.80.idle-timeout', '-1s', 'malformed', 'a duration such as 10s'],
  ['mesh.ingress.80.connect-timeout', '0', 'malformed', 'protects the ingress'],
  ['mesh.ingress.80.max-connections', '0', 'malformed', 'a number from 1'],
  ['mesh.ingress.80.max-connections', '1e3', 'malformed', 'a number from 1'],
  ['mesh.ingress.80.max-connection', '5', 'unknown', 'mesh.ingress.80.max-connections?'],
  ['mesh.ingress.80.max-requests', '5', 'unknown', 'did you mean mesh.max-requests?'],
  ['mesh.max-requests', '0', 'malformed', 'a number from 1'],
] as const

for (const [label, value, kind, fragment] of invalid) {
  test(`${label}=${value} is ${kind}, and the error suggests a fix`, () => {
    const parsed = parseMeshLabels({ [label]: value })
    assert.equal(parsed.problems.length, 1)
    assert.equal(parsed.problems[0]?.kind, kind)
    assert.equal(parsed.problems[0]?.label, label)
    assert.ok(parsed.problems[0]?.text.includes(fragment), parsed.problems[0]?.text)
    assert.equal(parsed.drainMs, null)
    assert.equal(parsed.ingress.size, 0)
  })
}

test('rejects a huge label quickly, and does not repeat it in the suggestion', () => {
  const label = `mesh.ingress.${'1'.repeat(500_000)}`
  const before = process.cpuUsage()
  const text = parseMeshLabels({ [label]: '' }).problems[0]?.text ?? ''
  assert.match(
    text.slice(label.length),
    /^: unknown; did you mean mesh\.ingress\.<published port>\./,
  )
  assert.ok(process.cpuUsage(before).user < 1_000_000)
})

test('parses the HTTP options with their units', () => {
  const parsed = parseMeshLabels({
    'mesh.ingress.80.protocol': 'http',
    'mesh.ingress.80.balance': 'least',
    'mesh.ingress.80.trust': '10.0.0.0/8,fd00::/8',
    'mesh.ingress.80.header-timeout': '3s',
    'mesh.ingress.80.body-timeout': '1m',
    'mesh.ingress.80.response-timeout': '1h',
    'mesh.ingress.80.keep-alive-timeout': '1.5s',
    'mesh.ingress.80.max-header-size': '32k',
    'mesh.ingress.80.max-body-size': '10MB',
    'mesh.ingress.80.access-log': '1/100',
  })
  assert.deepEqual(parsed.problems, [])
  assert.deepEqual(parsed.ingress.get(80), {
    ...defaultIngressOptions,
    protocol: 'http',
    balance: 'least',
    trust: ['10.0.0.0/8', 'fd00::/8'],
    headTimeoutMs: 3000,
    bodyTimeoutMs: 60_000,
    responseTimeoutMs: 3_600_000,
    keepAliveTimeoutMs: 1500,
    maxHeadBytes: 32 * 1024,
    maxBodyBytes: 10 * 1024 * 1024,
    accessLogEvery: 100,
  })
})

/** Returns the parsed sample rate, or null if the value is rejected. */
function accessLogEveryOf(value: string): number | null | undefined {
  const labels = { 'mesh.ingress.80.protocol': 'http', 'mesh.ingress.80.access-log': value }
  const { ingress, problems } = parseMeshLabels(labels)
  return problems.length > 0 ? null : ingress.get(80)?.accessLogEvery
}

test('parses the access log sample rate', () => {
  assert.deepEqual(['all', '1/1', '1/1000'].map(accessLogEveryOf), [1, 1, 1000])
  for (const value of ['', 'some', '0', '1/0', '2/3', '1/10000000', '1/1e3']) {
    assert.equal(accessLogEveryOf(value), null, value)
  }
})

test('rejects an HTTP option on a TCP port, and names the missing label', () => {
  const parsed = parseMeshLabels({ 'mesh.ingress.80.max-body-size': '1m' })
  assert.equal(parsed.problems[0]?.kind, 'no-effect')
  assert.match(parsed.problems[0]?.text ?? '', /without mesh\.ingress\.80\.protocol=http/)
})

test('does not compute suggestions until an error text is read', () => {
  const others = minCpuMs('com.example.label')
  const typos = minCpuMs('mesh.ingres.label')
  assert.ok(typos < 50 * Math.max(1, others), `${typos} ms, and ${others} ms without any`)
})

/** The best CPU time of four runs for parsing 5,000 labels with this prefix. */
function minCpuMs(prefix: string): number {
  const labels = Object.fromEntries(Array.from({ length: 5000 }, (_, at) => [prefix + at, 'x']))
  const times = Array.from({ length: 4 }, () => {
    const before = process.cpuUsage()
    parseMeshLabels(labels)
    const { user, system } = process.cpuUsage(before)
    return (user + system) / 1000
  })
  return Math.min(...times)
}

test('rejects labels for a port that bypasses the ingress', () => {
  const host = { TargetPort: 80, PublishedPort: 80, PublishMode: 'host' } as const
  const udp = { TargetPort: 80, PublishedPort: 80, Protocol: 'udp' } as const
  const listen = { 'mesh.ingress.80.listen': '10.0.0.1' }
  assert.match(findIneffectiveLabel(listen, [host]) ?? '', /mode host.*--publish-addr/)
  assert.equal(findIneffectiveLabel(listen, [host, udp]), null)
  assert.match(
    findIneffectiveLabel({ 'mesh.ingress.80.trust': '::1' }, [host, udp]) ?? '',
    /80\/udp/,
  )
  assert.match(findIneffectiveLabel(listen, [{ ...udp, Protocol: 'sctp' }]) ?? '', /80\/sctp/)
})

test('rejects a limit on UDP flows that never expire', () => {
  const labels = { 'mesh.ingress.53.idle-timeout': 'none', 'mesh.ingress.53.max-connections': '9' }
  const port = { TargetPort: 53, PublishedPort: 53 }
  assert.equal(findIneffectiveLabel(labels, [port]), null)
  assert.match(
    findIneffectiveLabel(labels, [port, { ...port, Protocol: 'udp' }]) ?? '',
    /never end/,
  )
})

test('reads none as no timeout, and durations beyond a day', () => {
  for (const [value, ms] of [
    ['none', 0],
    ['2000h', 7.2e9],
  ] as const) {
    const { ingress, problems } = parseMeshLabels({
      'mesh.ingress.80.protocol': 'http',
      'mesh.ingress.80.idle-timeout': value,
      'mesh.ingress.80.response-timeout': value,
    })
    assert.deepEqual(problems, [])
    assert.equal(ingress.get(80)?.idleTimeoutMs, ms)
    assert.equal(ingress.get(80)?.responseTimeoutMs, ms === 0 ? null : ms)
  }
})

const parseReschedule = (value: string) => parseMeshLabels({ 'mesh.reschedule': value })

test('mesh.reschedule is a duration or none', () => {
  assert.deepEqual(
    ['0s', '1m30s', 'none'].map((value) => parseReschedule(value).rescheduleMs),
    [0, 90_000, Infinity],
  )
  for (const value of ['-1s', '5', 'false', '']) {
    assert.match(parseReschedule(value).problems[0]?.text ?? '', /must be none, or a duration/)
  }
})

test('every duration accepts days, and the longest fits a date and the nanoseconds of the engine', () => {
  const rows = [...labelTable].filter(([, { values }]) => values.includes('a duration'))
  assert.ok(rows.length >= 13)
  for (const [label, { parse }] of rows) {
    assert.notEqual(parse('1d12h'), null, label)
    assert.deepEqual(parse('1d12h'), parse('36h'), label)
    assert.deepEqual(parse('99999999d'), parse('36500d'), label)
  }
  const maxMs = parseMeshLabels({ 'mesh.job.timeout': '99999999999d' }).jobTimeoutMs ?? NaN
  assert.ok(maxMs * 1e6 < 2 ** 63)
  assert.equal(new Date(maxMs).getUTCFullYear(), 2069)
})

test('a row accepts each value that it lists, and its parent is a label', () => {
  for (const [label, { values, parse, parent }] of labelTable) {
    for (const value of typeof values === 'string' ? [] : values) {
      assert.notEqual(parse(value), null, label)
    }
    assert.ok(parent === undefined || labelTable.has(parent.replace(/=.*/, '')), label)
  }
})

test('a misspelled parent is reported before the labels that need it', () => {
  const { problems } = parseMeshLabels({ 'mesh.sleep.timeout': '5s', 'mesh.slep': '5m' })
  assert.deepEqual(
    problems.map(({ kind }) => kind),
    ['unknown', 'no-effect'],
  )
})
