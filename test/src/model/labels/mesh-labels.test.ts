import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseMeshLabels, findIneffectiveLabel } from '../../../../src/model/labels/mesh-labels.ts'
import { defaultIngressOptions } from '../../../../src/model/labels/ingress-options.ts'

test('options are read per published port, and the drain time', () => {
  const read = parseMeshLabels({
    'com.example.team': 'a',
    'mesh.drain': '1m30s',
    'mesh.ingress.8080.prefer': 'local',
    'mesh.ingress.8080.proxy-protocol': 'v2',
    'mesh.ingress.8080.protocol': 'tcp',
    'mesh.ingress.9090.proxy-protocol': 'v1',
  })
  assert.deepEqual(read.problems, [])
  assert.equal(read.drainMs, 90_000)
  assert.deepEqual(read.ingress.get(8080), {
    ...defaultIngressOptions,
    prefer: 'local',
    proxyProtocol: 'v2',
  })
  assert.deepEqual(read.ingress.get(9090), { ...defaultIngressOptions, proxyProtocol: 'v1' })
})

test('addresses, networks, time-outs and limits are read', () => {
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

test('a label that would do nothing for the ports of its service is named', () => {
  const web = { TargetPort: 80, PublishedPort: 8080, Protocol: 'tcp' } as const
  const dns = { TargetPort: 53, PublishedPort: 53, Protocol: 'udp' } as const
  const useless = (option: string, ports = [web, dns]): string | null =>
    findIneffectiveLabel({ [`mesh.ingress.${option}`]: 'x' }, ports)
  assert.equal(useless('8080.trust'), null)
  assert.equal(useless('53.idle-timeout'), null)
  assert.equal(useless('53.trust'), 'mesh.ingress.53.trust has no effect on port 53/udp')
  assert.match(useless('81.listen') ?? '', /the service publishes port 8080, 53$/)
  assert.match(useless('81.listen', []) ?? '', /the service publishes no port$/)
})

test('labels of others are none of ours', () => {
  const read = parseMeshLabels({ meshy: 'x', 'com.mesh.ingress': 'y', 'traefik.enable': 'true' })
  assert.deepEqual(read, {
    ingress: new Map(),
    drainMs: null,
    updateDeadlineMs: null,
    problems: [],
  })
})

const wrong = [
  ['mesh.ingress.80.prefr', 'local', 'unknown', 'mesh.ingress.80.prefer?'],
  ['mesh.ingres.80.prefer', 'local', 'unknown', 'mesh.ingress.80.prefer?'],
  ['mesh.ingress.80.proxyprotocol', 'v2', 'unknown', 'mesh.ingress.80.proxy-protocol?'],
  ['mesh.ingress.123456.prefr', 'x', 'unknown', 'mesh.ingress.<published port>.prefer?'],
  ['mesh.ingress.80', 'x', 'unknown', 'mesh.ingress.80.'],
  ['mesh.ingress.070.prefer', 'local', 'unknown', 'prefer?'],
  ['mesh.ingress.99999.prefer', 'local', 'unknown', 'prefer?'],
  ['mesh.ingress.web.prefer', 'local', 'unknown', 'mesh.ingress.<published port>.prefer?'],
  ['mesh.ingress.80.toString', 'x', 'unknown', 'mesh.ingress.80.'],
  ['mesh.drian', '5s', 'unknown', 'mesh.drain?'],
  ['mesh.', '', 'unknown', 'mesh.drain?'],
  ['mesh.drain', '5', 'malformed', 'a duration such as 10s'],
  ['mesh.drain', '-5s', 'malformed', 'a duration such as 10s'],
  ['mesh.ingress.80.prefer', 'locl', 'malformed', 'mesh.ingress.80.prefer=local?'],
  ['mesh.ingress.80.proxy-protocol', '2', 'malformed', 'v1 or v2'],
  ['mesh.ingress.80.proxy-protocol', 'none', 'malformed', 'v1 or v2'],
  ['mesh.ingress.80.protocol', 'TCP', 'malformed', 'tcp'],
  ['mesh.ingress.80.balance', 'rr', 'malformed', 'least or round-robin or source-hash'],
  ['mesh.ingress.80.trust', '10.0.0.0/33', 'malformed', 'addresses or CIDRs'],
  ['mesh.ingress.80.trust', '010.0.0.1', 'malformed', 'no leading zeros'],
  ['mesh.ingress.80.listen', '10.0.0.07', 'malformed', 'no leading zeros'],
  ['mesh.ingress.80.listen', 'fe80::1', 'malformed', 'link-local'],
  ['mesh.ingress.80.listen', '224.0.0.1', 'malformed', 'unicast'],
  ['mesh.ingress.80.trust', '', 'malformed', 'addresses or CIDRs'],
  ['mesh.ingress.80.header-timeout', '0s', 'malformed', 'a duration such as 10s'],
  ['mesh.ingress.80.header-timout', '5s', 'unknown', 'mesh.ingress.80.header-timeout?'],
  ['mesh.ingress.80.max-header-size', '1m', 'malformed', '1k to 64k'],
  ['mesh.ingress.80.max-body-size', 'lots', 'malformed', 'a size such as 10m'],
  ['mesh.ingress.80.listen', 'eth0', 'malformed', 'IP addresses'],
  ['mesh.ingress.80.listen', '10.0.0.0/8', 'malformed', 'IP addresses'],
  ['mesh.ingress.80.listen', '', 'malformed', 'IP addresses'],
  ['mesh.ingress.80.trust', '10.0.0.0/33', 'malformed', 'CIDRs such as 10.0.0.0/8'],
  ['mesh.ingress.80.idle-timeout', 'none', 'malformed', 'or 0 for no timeout'],
  ['mesh.ingress.80.idle-timeout', '-1s', 'malformed', 'a duration such as 10s'],
  ['mesh.ingress.80.connect-timeout', '0', 'malformed', 'protects the ingress'],
  ['mesh.ingress.80.max-connections', '0', 'malformed', 'a number from 1'],
  ['mesh.ingress.80.max-connections', '1e3', 'malformed', 'a number from 1'],
  ['mesh.ingress.80.max-connection', '5', 'unknown', 'mesh.ingress.80.max-connections?'],
] as const

for (const [label, value, kind, words] of wrong) {
  test(`${label}=${value} is ${kind}, and the nearest valid one is named`, () => {
    const read = parseMeshLabels({ [label]: value })
    assert.equal(read.problems.length, 1)
    assert.equal(read.problems[0]?.kind, kind)
    assert.equal(read.problems[0]?.label, label)
    assert.ok(read.problems[0]?.text.includes(words), read.problems[0]?.text)
    assert.equal(read.drainMs, null)
    assert.equal(read.ingress.size, 0)
  })
}

test('a label as long as a spec is answered at once, and not repeated in the advice', () => {
  const label = `mesh.ingress.${'1'.repeat(500_000)}`
  const before = process.cpuUsage()
  const text = parseMeshLabels({ [label]: '' }).problems[0]?.text ?? ''
  assert.match(
    text.slice(label.length),
    /^: unknown; did you mean mesh\.ingress\.<published port>\./,
  )
  assert.ok(process.cpuUsage(before).user < 1_000_000)
})

test('the options of HTTP are read, with units', () => {
  const read = parseMeshLabels({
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
  assert.deepEqual(read.problems, [])
  assert.deepEqual(read.ingress.get(80), {
    ...defaultIngressOptions,
    protocol: 'http',
    balance: 'least',
    trust: ['10.0.0.0/8', 'fd00::/8'],
    headTimeoutMs: 3000,
    bodyTimeoutMs: 60_000,
    answerTimeoutMs: 3_600_000,
    keepAliveTimeoutMs: 1500,
    maxHeadBytes: 32 * 1024,
    maxBodyBytes: 10 * 1024 * 1024,
    accessLogEvery: 100,
  })
})

function toldEvery(value: string): number | null | undefined {
  const labels = { 'mesh.ingress.80.protocol': 'http', 'mesh.ingress.80.access-log': value }
  const { ingress, problems } = parseMeshLabels(labels)
  return problems.length > 0 ? null : ingress.get(80)?.accessLogEvery
}

test('the access log is for all requests, or for a share of them', () => {
  assert.deepEqual(['all', '1/1', '1/1000'].map(toldEvery), [1, 1, 1000])
  for (const value of ['', 'some', '0', '1/0', '2/3', '1/10000000', '1/1e3']) {
    assert.equal(toldEvery(value), null, value)
  }
})

test('an option of HTTP on a port that is none is refused, and why', () => {
  const read = parseMeshLabels({ 'mesh.ingress.80.max-body-size': '1m' })
  assert.equal(read.problems[0]?.kind, 'no-effect')
  assert.match(read.problems[0]?.text ?? '', /without mesh\.ingress\.80\.protocol=http/)
})

test('slips of the finger are not looked into before somebody wants to know', () => {
  const others = leastCpuMs('com.example.label')
  const slips = leastCpuMs('mesh.ingres.label')
  assert.ok(slips < 50 * Math.max(1, others), `${slips} ms, and ${others} ms without any`)
})

/** Of reading 5,000 labels that begin so. */
function leastCpuMs(start: string): number {
  const labels = Object.fromEntries(Array.from({ length: 5000 }, (_, at) => [start + at, 'x']))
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
  const labels = { 'mesh.ingress.53.idle-timeout': '0', 'mesh.ingress.53.max-connections': '9' }
  const port = { TargetPort: 53, PublishedPort: 53 }
  assert.equal(findIneffectiveLabel(labels, [port]), null)
  assert.match(
    findIneffectiveLabel(labels, [port, { ...port, Protocol: 'udp' }]) ?? '',
    /never end/,
  )
})

test('reads 0 as no timeout, and durations beyond a day', () => {
  for (const [value, ms] of [
    ['0', 0],
    ['0s', 0],
    ['2000h', 7.2e9],
  ] as const) {
    const { ingress, problems } = parseMeshLabels({
      'mesh.ingress.80.protocol': 'http',
      'mesh.ingress.80.idle-timeout': value,
      'mesh.ingress.80.response-timeout': value,
    })
    assert.deepEqual(problems, [])
    assert.equal(ingress.get(80)?.idleTimeoutMs, ms)
    assert.equal(ingress.get(80)?.answerTimeoutMs, ms === 0 ? null : ms)
  }
})
