import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createOptions } from '#node/containers/docker/create-options.ts'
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
