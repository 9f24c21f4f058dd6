import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dialAddressOf, type NodeFamilies } from '#mesh/base/address-family.ts'

const onlyIpv4 = { gossipAddress: '10.0.0.1:7946' }
const onlyIpv6 = { gossipAddress: '[fd00::2]:7946' }
const mostlyIpv4 = { gossipAddress: '10.0.0.3:7946', secondaryHost: 'fd00::3' }
const mostlyIpv6 = { gossipAddress: '[fd00::4]:7946', secondaryHost: '10.0.0.4' }

const dial = (self: NodeFamilies | undefined, peer: NodeFamilies): string =>
  dialAddressOf(peer.gossipAddress, peer, self)

test('a node dials the secondary address only if it lacks the advertised family', () => {
  assert.equal(dial(onlyIpv6, mostlyIpv4), '[fd00::3]:7946')
  assert.equal(dial(onlyIpv4, mostlyIpv6), '10.0.0.4:7946')
  for (const self of [onlyIpv4, mostlyIpv6, undefined]) {
    assert.equal(dial(self, mostlyIpv4), '10.0.0.3:7946')
  }
  assert.equal(dial(onlyIpv4, onlyIpv6), '[fd00::2]:7946')
})
