import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { PortConfig } from '#model/docker.ts'
import { findIneffectiveLabel, parseMeshLabels } from '#model/labels/mesh-labels.ts'
import { addressLabels, containerLabels, splitSecurityOptions } from '#model/labels/write-labels.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

test('reads back the labels that it writes', () => {
  const gpus = [{ Driver: 'nvidia', DeviceIDs: ['0'], Capabilities: [['gpu']] }]
  const securityOptions = ['apparmor=own', 'label=filetype:a,b']
  const devices = ['/dev/fuse', '/dev/sda:/dev/xvda:r', 'vendor.com/class=a']
  const labels = containerLabels({
    shmSizeBytes: 1024,
    securityOptions,
    devices,
    gpus,
    isPrivileged: true,
  })
  assert.deepEqual(parseMeshLabels(labels).container, {
    shmSizeBytes: 1024,
    securityOptions,
    devices: [
      { PathOnHost: '/dev/fuse', PathInContainer: '/dev/fuse', CgroupPermissions: 'rwm' },
      { PathOnHost: '/dev/sda', PathInContainer: '/dev/xvda', CgroupPermissions: 'r' },
    ],
    cdiDevices: ['vendor.com/class=a'],
    gpus,
    isPrivileged: true,
  })
  assert.deepEqual(containerLabels({ devices: [], isPrivileged: false }), {})
})

test('rejects a malformed value of each option', () => {
  const values = {
    'shm-size': 'big',
    'security-opt': 'apparmor',
    publish: 'host:1:2',
    devices: 'sda',
    gpus: '[{"Count":"1"}]',
    privileged: 'yes',
  }
  for (const [option, value] of Object.entries(values)) {
    const { problems } = parseMeshLabels({ [`mesh.container.${option}`]: value })
    assert.deepEqual(
      problems.map(({ kind }) => kind),
      ['malformed'],
      option,
    )
  }
})

test('puts the security options that a ServiceSpec knows into Privileges', () => {
  const options = [
    'no-new-privileges:true',
    'label:user:u',
    'label=level:s0:c1',
    'seccomp={}',
    'apparmor=own',
  ]
  assert.deepEqual(splitSecurityOptions(options), {
    privileges: {
      NoNewPrivileges: true,
      SELinuxContext: { User: 'u', Level: 's0:c1' },
      Seccomp: { Mode: 'custom', Profile: 'e30=' },
    },
    rest: ['apparmor=own'],
  })
})

test('binds ports to their addresses, and refuses to open one more widely', () => {
  const web: PortConfig = { PublishedPort: 8080, TargetPort: 80 }
  const dns: PortConfig = { TargetPort: 53, Protocol: 'udp', PublishMode: 'host' }
  const labels = {
    'mesh.ingress.8080.listen': '127.0.0.1,::1',
    'mesh.container.publish': '[::1]::53/udp',
  }
  const local = { port: web, address: '127.0.0.1' }
  assert.deepEqual(
    addressLabels([local, { port: web, address: '::1' }, { port: dns, address: '::1' }]),
    { kind: 'labels', labels },
  )
  assert.equal(findIneffectiveLabel(labels, [web, dns]), null)
  assert.match(findIneffectiveLabel(labels, [web]) ?? '', /does not publish :53\/udp in mode host/)
  assert.equal(addressLabels([{ ...local, port: { TargetPort: 80 } }]).kind, 'refused')
  assert.equal(addressLabels([local, { port: { ...web, Protocol: 'udp' } }]).kind, 'refused')
})

test('a change of a container label replaces the tasks, and a failed one is rolled back', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  const Labels = { 'mesh.container.shm-size': '1k', 'mesh.container.privileged': 'true' }
  cluster.addService('web', { Labels, UpdateConfig: { FailureAction: 'rollback' } })
  cluster.converge()
  const options = (): unknown[] => cluster.running.map(({ containerOptions }) => containerOptions)
  assert.deepEqual(options(), [{ shmSizeBytes: 1024 }], 'the cluster does not allow privileges')
  cluster.advance(1000)
  cluster.patchSpec('web', { Labels: { 'mesh.container.shm-size': '2k' } })
  cluster.converge()
  assert.deepEqual(options(), [{ shmSizeBytes: 2048 }])
  cluster.advance(1000)
  for (const task of cluster.running) cluster.report(task, 'failed')
  cluster.converge()
  assert.deepEqual(options(), [{ shmSizeBytes: 1024 }])
})

test("storing Swarm's defaults for the runtime and the isolation replaces no task", () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('web', { TaskTemplate: { ContainerSpec: { Image: 'a', Isolation: '' } } })
  cluster.converge()
  const ContainerSpec = { Image: 'a', Isolation: 'default' }
  cluster.patchSpec('web', { TaskTemplate: { ContainerSpec, Runtime: 'container' } })
  assert.deepEqual(cluster.pass().changes, [])
})
