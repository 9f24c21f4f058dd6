import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import { flagName, parseConfig, settingNames } from '#meshd/config/config.ts'

const parse = (flags: Record<string, unknown>, env: Record<string, string> = {}) =>
  parseConfig({ flags, env, prefersTextLog: false })

test('uses the documented defaults when no setting is given', () => {
  const config = parse({})
  assert.equal(config.dataDir, '/var/lib/meshd')
  assert.equal(config.socketPath, '/run/meshd.sock')
  assert.deepEqual([config.controlPort, config.gossipPort, config.dataPathPort], [2377, 7946, 4789])
  assert.equal(config.runtime, null)
  assert.equal(config.advertiseAddr, null)
  assert.equal(config.logFormat, 'json')
})

test('lists each given setting with the source that wins, and never the join token', () => {
  const { given } = parseConfig({
    flags: { port: '4000', join: 'token@10.0.0.1', name: '' },
    env: { MESHD_PORT: '3000', MESHD_LOG_LEVEL: 'warn' },
    file: { logLevel: 'debug', label: ['a=1', 'b=2'], name: 'db1' },
    saved: { label: ['c=3'], imageKeep: '1d' },
    prefersTextLog: false,
  })
  assert.deepEqual(given.map((it) => Object.values(it).join(' ')).sort(), [
    'image-keep 1d saved meshd up --image-keep',
    'label a=1,b=2 file /etc/meshd/config.yaml',
    'log-level warn variable MESHD_LOG_LEVEL',
    'port 4000 flag meshd up --port',
  ])
})

test('flags win over the environment', () => {
  const env = {
    MESHD_PORT: '3000',
    MESHD_LISTEN_ADDR: '127.0.0.1',
    MESHD_LABEL: 'a=b,c=d=e',
    PATH: '',
  }
  const config = parse({ port: '4000' }, env)
  assert.equal(config.controlPort, 4000)
  assert.equal(config.listenAddr, '127.0.0.1')
  assert.equal(config.advertiseAddr, '127.0.0.1')
  assert.deepEqual(config.labels, { a: 'b', c: 'd=e' })
})

test('publishes on all addresses unless --publish-addr or a loopback --listen-addr restricts it', () => {
  assert.equal(parse({}).publishAddr, '0.0.0.0')
  assert.equal(parse({ listenAddr: '10.0.0.1' }).publishAddr, '0.0.0.0')
  assert.equal(parse({ listenAddr: '127.0.0.2' }).publishAddr, '127.0.0.2')
  assert.equal(parse({ listenAddr: '::1' }).publishAddr, '::1')
  assert.equal(parse({ listenAddr: '127.0.0.2', publishAddr: '::' }).publishAddr, '0.0.0.0')
  assert.equal(parse({}, { MESHD_PUBLISH_ADDR: 'FD00:0::7' }).publishAddr, 'fd00::7')
  for (const publishAddr of ['eth0', '010.0.0.1', 'fe80::1', '224.0.0.1']) {
    assert.throws(() => parse({ publishAddr }), /--publish-addr: must be/)
  }
})

test('a switch is set by its environment variable', () => {
  for (const [text, value] of [
    ['true', true],
    ['1', true],
    ['false', false],
    ['0', false],
    ['', false],
  ] as const) {
    const config = parse({}, { MESHD_AUTOLOCK: text, MESHD_FORCE_NEW_CLUSTER: text })
    assert.deepEqual([config.autolock, config.forceNewCluster], [value, value])
  }
})

/** Returns whether `variable=text` parses and sets exactly one setting. */
function accepts(variable: string, text: string): boolean {
  try {
    return Object.keys(parse({}, { [variable]: text }).explicit).length === 1
  } catch {
    return false
  }
}

test('every setting has an environment variable that accepts some text', () => {
  const samples = ['true', '5000', '20000000', '10.0.0.1', '10.0.0.1:80', 'T@host', 'a=b', '2']
  samples.push('docker', 'auto', 'drain', 'json', 'info', 'deny', '30m')
  const variables = settingNames.map(
    (name) => `MESHD_${flagName(name).slice(2).replaceAll('-', '_').toUpperCase()}`,
  )
  assert.ok(variables.includes('MESHD_FORCE_NEW_CLUSTER'))
  assert.deepEqual(
    variables.filter((name) => !samples.some((text) => accepts(name, text))),
    [],
  )
})

test('parses --metrics-addr, which is off by default', () => {
  assert.equal(parse({}).metricsAddr, null)
  const address = { host: '127.0.0.1', port: 9323 }
  assert.deepEqual(parse({ metricsAddr: '127.0.0.1:9323' }).metricsAddr, address)
  assert.deepEqual(parse({ metricsAddr: '[::1]:9323' }).metricsAddr, { ...address, host: '::1' })
})

const joinOf = (join: string) => parse({ join }).join

test('parses --join into token, host and port', () => {
  assert.deepEqual(joinOf('T@10.0.0.1:99'), { token: 'T', host: '10.0.0.1', port: 99 })
  assert.deepEqual(joinOf('T@name'), { token: 'T', host: 'name', port: 2377 })
  assert.deepEqual(joinOf('T@[fd00::1]:99'), { token: 'T', host: 'fd00::1', port: 99 })
})

const invalidSettings: readonly [
  string,
  Record<string, unknown>,
  Record<string, string>,
  RegExp,
][] = [
  ['a hexadecimal port', { port: '0x10' }, {}, /--port: must be a number/],
  ['a port with an exponent', { gossipPort: '1e3' }, {}, /--gossip-port/],
  ['a port above 65535', { port: '70000' }, {}, /--port/],
  ['the same port twice', { port: '7946' }, {}, /must differ/],
  [
    'a listen address that is a name',
    { listenAddr: 'localhost' },
    {},
    /--listen-addr: must be an IP/,
  ],
  ['a wildcard advertise address', { advertiseAddr: '0.0.0.0' }, {}, /--advertise-addr/],
  ['a metrics address without a port', { metricsAddr: '127.0.0.1' }, {}, /IP:PORT/],
  ['a metrics address that is a name', { metricsAddr: 'here:80' }, {}, /IP:PORT/],
  ['a label without a value', { label: ['a'] }, {}, /KEY=VALUE/],
  ['an unknown MESHD_ variable', {}, { MESHD_PROT: '1' }, /unknown setting prot/],
  [
    'a switch that is neither on nor off',
    {},
    { MESHD_AUTOLOCK: 'maybe' },
    /--autolock: must be true or/,
  ],
  ['a --join value without a token', { join: '@10.0.0.1:2377' }, {}, /TOKEN@HOST:PORT/],
  ['a --join name in brackets', { join: 'token@[manager]:2377' }, {}, /TOKEN@HOST:PORT/],
  ['a --join IPv4 address in brackets', { join: 'token@[10.0.0.1]' }, {}, /TOKEN@HOST:PORT/],
]
for (const [name, flags, env, reason] of invalidSettings) {
  test(`rejects ${name} and names the setting`, () => {
    assert.throws(
      () => parse(flags, env),
      (error) => isFault(error, 'config/invalid') && reason.test(String(error.fault.reason)),
    )
  })
}

test('does not quote an invalid --join value, which may hold a secret', () => {
  assert.throws(
    () => parse({ join: 'SECRET 10.0.0.1' }),
    (error) => error instanceof Error && !error.message.includes('SECRET'),
  )
})
