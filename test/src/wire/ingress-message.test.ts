import assert from 'node:assert/strict'
import { test } from 'node:test'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import { toIngressSchema } from '#wire/ingress-message.ts'
import { endpointAt, networkOf, testNodes } from '#test/support/overlay/frames.ts'

test('decodes a network table although a network and an endpoint are invalid', () => {
  const { self } = testNodes
  const good = networkOf('good', '10.60.0', { endpoints: [endpointAt(self, '10.60.0.2')] })
  const networks = [
    { ...good, subnet: '10.60.0.0/33' },
    { ...good, endpoints: [endpointAt(self, 'fd00::2'), ...good.endpoints] },
  ]
  const message = toIngressSchema.parse({ kind: 'networks', table: { version: 1, self, networks } })
  assert.deepEqual(message, { kind: 'networks', table: { version: 1, self, networks: [good] } })
})

test('decodes a route table although some of its listeners are invalid', () => {
  const good = {
    protocol: 'tcp',
    port: 80,
    serviceId: 's',
    serviceName: 'web',
    options: defaultIngressOptions,
    endpoints: [],
  }
  const listeners = [
    { ...good, port: 81, options: { ...defaultIngressOptions, listen: ['eth0'] } },
    { ...good, port: 70_000 },
    good,
  ]
  const table = { version: 1, self: '0'.repeat(25), listeners, peers: [], localTasks: [] }
  const message = toIngressSchema.parse({ kind: 'routes', table })
  assert.ok(message.kind === 'routes')
  assert.deepEqual(message.table.listeners, [
    { ...good, port: 81, error: 'invalid route: options.listen.0: not an IP address' },
    good,
  ])
})
