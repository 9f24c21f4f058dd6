import assert from 'node:assert/strict'
import { test } from 'node:test'
import { diagnoseMachine } from '#manager/health/machine-rules.ts'
import { kernelProblems } from '#manager/health/node-rules.ts'
import type { MachineObservation } from '#model/diagnosis/observations.ts'
import { hostRemedies, namedRemedy } from '#model/remedies.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

const kernel = { overlayError: null, secretsError: null, lacksForwarding: false, conntrackUsage: 0 }
const healthy: MachineObservation = {
  engine: { version: '28.0.0', error: null },
  kernel,
  disks: [],
  traits: [],
  unmeasured: [],
}

const reportOf = (fields: Partial<MachineObservation>, availableMib = 1000) =>
  diagnoseMachine({ ...healthy, ...fields }, { ports: '', portProblems: [], availableMib })
const remediesOf = (fields: Partial<MachineObservation>): string =>
  reportOf(fields)
    .Findings.map(({ Remedy }) => Remedy)
    .join('\n')

test('before a join, each part of the machine is judged', () => {
  assert.equal(reportOf({}).Status, 'ok')
  assert.equal(reportOf({ unmeasured: ['engine-disk'] }).Checks.at(-1)?.Status, 'skipped')
  const disks = [
    { use: 'meshd', path: '/d', freeBytes: 0, totalBytes: 1e9, freeInodes: null },
  ] as const
  const engine = { version: '', error: 'ENOENT' }
  const { Findings } = reportOf({ engine, disks, traits: ['no-memory-limit'] }, 100)
  assert.match(Findings[0]?.Remedy ?? '', /^install Docker/)
  assert.deepEqual(
    Findings.map(({ Check, Severity }) => `${Check} ${Severity}`),
    ['engine error', 'disk error', 'kernel warning', 'memory warning'],
  )
})

test('a discarded memory limit is reported for the services that have a limit', () => {
  const cluster = new FakeCluster()
  const findings = () => {
    cluster.converge()
    return [...kernelProblems({ ...healthy, traits: ['no-memory-limit'] }, true, cluster.tasks)]
  }
  cluster.addNode('n1')
  cluster.addService('web')
  assert.deepEqual(findings(), [])
  const Resources = { Limits: { MemoryBytes: 2 ** 24 } }
  cluster.addService('db', { TaskTemplate: { ContainerSpec: { Image: 'db' }, Resources } })
  const [finding] = findings()
  assert.match(finding?.what ?? '', /discards the memory limit of db$/)
  assert.match(finding?.hint ?? '', /cgroup_enable=memory/)
})

test('a remedy is adapted once to the host of its node', () => {
  for (const [trait, remedy, expected] of [
    ['container', hostRemedies.loadTun, /^pass the device into this container/],
    [
      'dnf',
      namedRemedy('install', 'conntrack', 'iproute2'),
      /^dnf install conntrack-tools iproute$/,
    ],
  ] as const) {
    const error = { overlayError: 'it is missing', overlayRemedy: { ...remedy, traits: [trait] } }
    assert.match(remediesOf({ traits: [trait], kernel: { ...kernel, ...error } }), expected)
  }
})

test("hints name a container's host, and the commands of a snap", () => {
  assert.equal(remediesOf({ traits: ['container', 'no-header-rewrite'] }), '')
  assert.match(
    remediesOf({ traits: ['container', 'no-header-rewrite', 'no-bridge-filter'] }),
    /^on the host of this container, run `modprobe br_netfilter`/,
  )
  assert.match(
    remediesOf({ traits: ['snap'], engine: { version: '', error: 'ECONNREFUSED' } }),
    /-u snap\.docker\.dockerd.*snap restart docker/,
  )
})
