import assert from 'node:assert/strict'
import { test } from 'node:test'
import { leadsTo, lostAddresses } from '#node/network/lost-peers.ts'
import type { EstablishedSocket } from '#platform/kernel/tcp-sockets.ts'
import type { EndpointState } from '#wire/tables/network-table.ts'
import { endpoint, network, peer } from './test-network.ts'

const withStates = (...states: EndpointState[]) =>
  network({ endpoints: states.map((state, at) => endpoint(at + 3, state, peer)) })

test('only a silent peer that is now down or gone is lost', () => {
  const before = withStates('silent', 'silent', 'silent', 'draining', 'down', 'silent')
  const after = withStates('down', 'silent', 'ready', 'down', 'down')
  assert.deepEqual([...lostAddresses(before, after)], ['10.0.1.3', '10.0.1.8'])
})

test('the connections to other tasks behind the same virtual IP stay', () => {
  const flows = [3, 4].map(
    (host) => `tcp 6 9 src=10.0.1.9 dst=10.0.1.2 sport=500${host} dport=80 src=10.0.1.${host}`,
  )
  const isLost = leadsTo(new Set(['10.0.1.3']), flows.join('\n'))
  const ends = (localPort: number, peerAddress: string) =>
    isLost({ localAddress: '10.0.1.9', localPort, peerAddress, peerPort: 80 } as EstablishedSocket)
  assert.deepEqual([ends(5003, '10.0.1.2'), ends(5004, '10.0.1.2')], [true, false])
  assert.deepEqual([ends(6000, '10.0.1.3'), ends(6000, '10.0.1.4')], [true, false])
})
