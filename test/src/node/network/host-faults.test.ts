import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { test } from 'node:test'
import { hostRemedies } from '#model/remedies.ts'
import { toNodeError } from '#model/node-errors.ts'
import { toEngineFault } from '#node/containers/docker/calls.ts'
import { isDnsPortTaken } from '#node/network/host-support.ts'
import { HostFaults } from '#node/network/host-faults.ts'
import { countLocalContainers } from '#wire/tables/network-table.ts'
import { endpoint, network, peer, table } from './test-network.ts'

test('a fault of the kernel is reported once it has lasted, and until a pass succeeds', () => {
  const faults = new HostFaults()
  faults.recordKernel('nft: once', 0)
  faults.recordKernel(null, 4000)
  faults.recordKernel('nft: first', 8000)
  faults.recordKernel('nft: second', 12_000)
  assert.deepEqual(faults.status([]), {})
  faults.recordKernel('nft: third', 16_000)
  assert.deepEqual(faults.status([]), {
    networkError: 'cannot set up rules and devices: nft: first',
    networkRemedy: hostRemedies.checkKernel,
  })
  faults.recordKernel(null, 20_000)
  assert.deepEqual(faults.status([]), {})
})

test('missing iptables chains are reported with a remedy until a bridge is created', () => {
  const faults = new HostFaults()
  const other = network({ id: 'other' })
  faults.recordBridge(other, { text: 'Pool overlaps with other one' })
  assert.deepEqual(faults.status([]), {})

  const message = 'iptables -t nat -I DOCKER -j RETURN: No chain/target/match by that name.\n'
  const error = toEngineFault(Object.assign(new Error(message), { statusCode: 500 }))
  faults.recordBridge(network(), toNodeError(error))
  faults.recordBridge(other, { text: 'Pool overlaps with other one' })
  assert.match(faults.status([]).networkError ?? '', /chains are missing/)
  assert.deepEqual(faults.status([]).networkRemedy, hostRemedies.restartEngine)
  assert.deepEqual(faults.status(['old']).usableNetworks, ['old'])
  faults.recordBridge(other, null)
  assert.deepEqual(faults.status(['old']), {})
})

test('the DNS port is taken only by a listener on all addresses', async () => {
  for (const host of ['0.0.0.0', '127.0.0.1']) {
    await using server = createServer().listen(0, host)
    await once(server, 'listening')
    assert.equal(await isDnsPortTaken((server.address() as AddressInfo).port), host === '0.0.0.0')
  }
})

test('a container of this node counts once, unless it is down', () => {
  const endpoints = [endpoint(3, 'ready'), endpoint(4, 'down'), endpoint(5, 'ready', peer)]
  assert.equal(countLocalContainers(table(network({ endpoints }), network({ endpoints }))), 1)
})
