import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createOptions } from '#node/containers/docker/create-options.ts'
import { withOverlayDns } from '#node/containers/docker/resolv-conf.ts'
import type { ContainerRequest } from '#node/containers/container-engine.ts'
import { containerRequest } from '../container-request.ts'

function bindingsAt(hostAddress: string): unknown {
  const hostPorts = [{ protocol: 'udp', targetPort: 53, publishedPort: 5353 }] as const
  const options = createOptions(containerRequest('task', { hostPorts }), {
    labels: {},
    hostAddress,
    attachment: { network: 'tasks', address: '10.0.0.4' },
  })
  return options.HostConfig?.PortBindings
}

test('binds a host-mode port on both address families, or on the publish address alone', () => {
  assert.deepEqual(bindingsAt('0.0.0.0'), { '53/udp': [{ HostIp: '', HostPort: '5353' }] })
  assert.deepEqual(bindingsAt('fd00::7'), { '53/udp': [{ HostIp: 'fd00::7', HostPort: '5353' }] })
})

test("with SELinux, the engine relabels a task's own files, and no mount of the operator", () => {
  const Mounts = [
    { Type: 'bind', Source: '/home', Target: '/home' },
    { Type: 'bind', Source: '/run/task/0', Target: '/run/secrets/pw', ReadOnly: true },
  ] as const
  const overlays = [{ gateway: '10.0.0.1', subnet: '10.0.0.0/24' }]
  const fields = { settings: { Mounts }, ownFiles: ['/run/task/0'] }
  const request = { ...containerRequest('task', fields), overlays } as unknown as ContainerRequest
  const context = {
    labels: {},
    hostAddress: '',
    attachment: { network: 'tasks', address: '10.0.0.4' },
  }
  const configOf = (hasSelinux: boolean) =>
    createOptions(withOverlayDns(request, '/data/task'), { ...context, hasSelinux }).HostConfig
  assert.deepEqual(configOf(true)?.Binds, [
    '/run/task/0:/run/secrets/pw:ro,Z',
    '/data/task:/etc/resolv.conf:rw,Z',
  ])
  assert.deepEqual(configOf(true)?.Mounts, [Mounts[0]])
  assert.equal(configOf(false)?.Mounts?.length, 3)
})
