import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { PortConfig } from '#model/docker.ts'
import { serviceByName, serviceClaims, validateServiceName } from '#model/service.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

/** The claims of a service with this name and these ports. */
function claimsOf(Name: string, Ports: readonly PortConfig[] = []): string[] {
  return serviceClaims({
    Spec: { Name, TaskTemplate: { ContainerSpec: { Image: 'nginx' } } },
    Endpoint: { Ports },
    SpecVersion: { Index: 1 },
  })
}

test('a service claims its name in lower case, and its ingress ports', () => {
  const claims = claimsOf('Web', [
    { TargetPort: 80, PublishedPort: 8080 },
    { TargetPort: 53, PublishedPort: 53, Protocol: 'udp', PublishMode: 'ingress' },
    { TargetPort: 81, PublishedPort: 8081, PublishMode: 'host' },
    { TargetPort: 82 },
  ])
  assert.deepEqual(claims, ['name/service/web', 'port/tcp/8080', 'port/udp/53'])
})

for (const name of ['a', 'web', 'web-1', 'a__b', 'A-_9', '7', 'x'.repeat(63)]) {
  test(`accepts the name ${name}`, () => assert.equal(validateServiceName(name), null))
}

// A pattern with nested repetition would backtrack exponentially on this name.
const almost = `${'x'.repeat(62)}!`
for (const name of ['', '-web', 'web-', 'we b', 'wéb', 'web.1', 'a/b', 'x'.repeat(64), almost]) {
  test(`rejects the name ${JSON.stringify(name)}`, () =>
    assert.notEqual(validateServiceName(name), null))
}

test("fills in Swarm's defaults", () => {
  const cluster = new FakeCluster()
  cluster.addService('web')
  const { mode, template, ports, labels } = cluster.service('web')
  assert.deepEqual(mode, { kind: 'replicated', replicas: 1 })
  assert.deepEqual(template.restart, {
    condition: 'any',
    delayMs: 5000,
    isDefaultDelay: true,
    maxAttempts: 0,
    windowMs: 0,
  })
  assert.equal(template.stopGraceMs, 10_000)
  assert.equal(template.stopSignal, null)
  assert.deepEqual(template.reservations, { nanoCpus: 0, memoryBytes: 0 })
  assert.deepEqual([ports, labels, template.constraints], [[], {}, []])
})

test('reads explicit settings, and converts nanoseconds to milliseconds', () => {
  const cluster = new FakeCluster()
  cluster.addService('web', {
    Labels: { 'mesh.drain': '3s' },
    Mode: { Replicated: { Replicas: 0 } },
    TaskTemplate: {
      ContainerSpec: { Image: 'nginx', StopGracePeriod: 1e9, StopSignal: 'SIGQUIT' },
      RestartPolicy: { Condition: 'on-failure', Delay: 0, MaxAttempts: 3, Window: 2e9 },
      Placement: { MaxReplicas: 2, Constraints: ['node.role==worker'] },
    },
    EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] },
  })
  const service = cluster.service('WEB')
  assert.deepEqual(service.mode, { kind: 'replicated', replicas: 0 })
  assert.equal(service.mesh.drainMs, 3000)
  assert.equal(service.template.stopGraceMs, 1000)
  assert.equal(service.template.stopSignal, 'SIGQUIT')
  assert.deepEqual(service.template.restart, {
    condition: 'on-failure',
    delayMs: 0,
    isDefaultDelay: false,
    maxAttempts: 3,
    windowMs: 2000,
  })
  assert.equal(service.template.maxReplicasPerNode, 2)
  assert.deepEqual(service.ports, [
    { protocol: 'tcp', targetPort: 80, publishedPort: 8080, publishMode: 'ingress' },
  ])
})

test('finds no service for an unknown name', () => {
  assert.equal(serviceByName(new FakeCluster().catalog, 'web'), undefined)
})
