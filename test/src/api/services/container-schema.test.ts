import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ApiError } from '#api/server/api-error.ts'
import { decode } from '#api/server/decode.ts'
import { containerSpecSchema } from '#api/services/container-schema.ts'
import { serviceSpecSchema } from '#api/services/service-schema.ts'

/** Returns `accepted`, or the status and message of the rejection. */
function outcomeOf(action: () => unknown): string {
  try {
    action()
  } catch (error) {
    assert.ok(error instanceof ApiError)
    return `${error.body.status} ${error.body.what}`
  }
  return 'accepted'
}

const decodeContainer = (fields: object): string =>
  outcomeOf(() => decode(containerSpecSchema, { Image: 'a', ...fields }, 'container'))

const decodeService = (fields: object): string =>
  outcomeOf(() =>
    decode(
      serviceSpecSchema,
      { TaskTemplate: { ContainerSpec: { Image: 'a' } }, ...fields },
      'spec',
    ),
  )

test('accepts the supported container fields', () => {
  const fields: readonly object[] = [
    {
      Mounts: [
        { Type: 'bind', Source: '/a', Target: '/b', BindOptions: { Propagation: 'rslave' } },
      ],
    },
    { Mounts: [{ Type: 'volume', Source: 'a-{{.Task.Slot}}', Target: '/b' }] },
    { Mounts: [{ Type: 'tmpfs', Target: '/b', TmpfsOptions: { SizeBytes: 1024, Mode: 0o1777 } }] },
    { Healthcheck: { Test: ['NONE'] }, Init: true, TTY: true, OpenStdin: true, ReadOnly: true },
    {
      Healthcheck: { Test: ['CMD', 'x'], Interval: 1e9, Timeout: 0, StartPeriod: 5e9, Retries: 3 },
    },
    { Hosts: ['10.0.0.1 a b', '::1 c'], DNSConfig: { Nameservers: ['10.0.0.1'] } },
    { Privileges: { NoNewPrivileges: true, Seccomp: { Mode: 'unconfined' } } },
    { Ulimits: [{ Name: 'nofile', Soft: -1, Hard: -1 }], Sysctls: { 'net.core.somaxconn': '9' } },
    { CapabilityAdd: ['CAP_NET_ADMIN'], CapabilityDrop: ['ALL'], OomScoreAdj: -500 },
    { Image: `Registry.example:5000/a_b/c--d.e:V1.0@sha256:${'0'.repeat(64)}` },
    { Image: '[::1]:5000/web' },
    { Isolation: 'default', Secrets: [], Configs: null, DNSConfig: {} },
  ]
  for (const input of fields) {
    assert.equal(decodeContainer(input), 'accepted', JSON.stringify(input))
  }
})

test('rejects unsupported fields by name with 501', () => {
  const cases: readonly (readonly [object, RegExp])[] = [
    [{ Mounts: [{ Type: 'cluster', Source: 'a', Target: '/b' }] }, /^501 Mounts\.0\.Type/],
  ]
  for (const [input, pattern] of cases) assert.match(decodeContainer(input), pattern)
})

test('rejects invalid values with 400 and names the field', () => {
  const cases: readonly (readonly [object, RegExp])[] = [
    [{ Mounts: [{ Source: 'a', Target: '/b' }] }, /^400 .*bind mount needs an absolute path/],
    [{ Mounts: [{ Type: 'bind', Source: 'a', Target: '/b' }] }, /^400 .*absolute path/],
    [{ Mounts: [{ Type: 'bind', Source: '/a', Target: 'b' }] }, /^400 .*Mounts\.0\.Target/],
    [{ Mounts: [{ Type: 'tmpfs', Source: '/a', Target: '/b' }] }, /^400 .*no Source/],
    [
      { Mounts: [{ Type: 'tmpfs', Target: '/b', BindOptions: { NonRecursive: true } }] },
      /^400 .*BindOptions/,
    ],
    [
      { Mounts: ['/a', '/a/'].map((Target) => ({ Type: 'tmpfs', Target })) },
      /^400 .*duplicate mount point: \/a$/,
    ],
    [{ Mounts: [{ Type: 'tmpfs', Target: '/' }] }, /^400 .*cannot mount over/],
    [{ Image: 'Nginx' }, /^400 .*not a valid repository\/tag.*lowercase/],
    [{ Image: 'https://example.org/web' }, /^400 .*not a valid repository/],
    [{ Image: 'web:' }, /^400 .*tag is malformed/],
    [{ Image: 'web@sha256:12' }, /^400 .*digest is malformed/],
    [{ Healthcheck: { Interval: 1000 } }, /^400 .*1 ms/],
    [{ Hosts: ['db.example db'] }, /^400 .*Hosts\.0/],
    [{ DNSConfig: { Nameservers: ['one'] } }, /^400 .*IP address/],
    [{ Env: ['A={{.Nothing}}'] }, /^400 .*uses an unknown field or function/],
    [{ Hostname: '{{' }, /^400 .*not closed/],
    [{ CapabilityAdd: ['a b'] }, /^400 .*capability/],
    [{ OomScoreAdj: 5000 }, /^400 .*OomScoreAdj/],
  ]
  for (const [input, pattern] of cases) assert.match(decodeContainer(input), pattern)
})

const publish = (port: object): string =>
  decodeService({ EndpointSpec: { Ports: [{ TargetPort: 53, ...port }] } })

test('accepts TCP and UDP ports, and rejects SCTP in ingress mode', () => {
  assert.equal(publish({ PublishMode: 'host', Protocol: 'udp', PublishedPort: 53 }), 'accepted')
  assert.equal(publish({ Protocol: 'udp' }), 'accepted')
  assert.match(publish({ Protocol: 'sctp' }), /^501 EndpointSpec\.Ports\.0\.Protocol/)
  assert.equal(publish({ Protocol: '' }), 'accepted')
})

const withResources = (Resources: object): string =>
  decodeService({ TaskTemplate: { ContainerSpec: { Image: 'x' }, Resources } })

test('swap needs a memory limit', () => {
  assert.match(withResources({ SwapBytes: 1e8 }), /^400 .*needs a memory limit/)
  assert.equal(withResources({ SwapBytes: 1e8, Limits: { MemoryBytes: 1e8 } }), 'accepted')
})
