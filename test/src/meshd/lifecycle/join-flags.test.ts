import assert from 'node:assert/strict'
import { test } from 'node:test'
import { joinFlags, requireSingleAddress } from '#meshd/lifecycle/join-flags.ts'

const v4 = (address: string) => ({ address, family: 'IPv4', internal: false }) as const
const v6 = (address: string) => ({ address, family: 'IPv6', internal: false }) as const
const interfaces = {
  eth0: [v6('fe80::1'), v4('192.0.2.1')],
  eth1: [v4('198.51.100.1'), v4('198.51.100.2')],
  wg0: [v6('fe80::2'), v6('2001:db8::1')],
}

test("Swarm's addresses become flags, except for the docker CLI's defaults", () => {
  const cases = [
    [{ ListenAddr: '0.0.0.0:2377', AdvertiseAddr: '' }, {}],
    [{ ListenAddr: ':2400' }, { port: '2400' }],
    [{ ListenAddr: 'eth0:2400' }, { listenAddr: '192.0.2.1', port: '2400' }],
    [{ ListenAddr: '[::]:2377' }, { listenAddr: '::' }],
    [{ AdvertiseAddr: 'wg0' }, { advertiseAddr: '2001:db8::1' }],
    [{ AdvertiseAddr: '203.0.113.9:80' }, { advertiseAddr: '203.0.113.9', advertisePort: '80' }],
    [{ DataPathAddr: 'eth0' }, { dataPathAddr: '192.0.2.1' }],
  ] as const
  for (const [request, flags] of cases) assert.deepEqual(joinFlags(request, interfaces), flags)
})

test("an unusable address gets Swarm's error", () => {
  const cases = [
    [{ ListenAddr: 'eth9' }, /listen address must be an IP address or network interface/],
    [{ AdvertiseAddr: '0.0.0.0' }, /advertise address must be a non-zero IP address/],
    [{ AdvertiseAddr: 'constructor' }, /advertise address must be/],
    [{ AdvertiseAddr: 'eth1' }, /interface eth1 has more than one IPv4 address/],
    [{ DataPathAddr: '192.0.2.1:4789' }, /without a port number/],
  ] as const
  for (const [request, error] of cases) assert.throws(() => joinFlags(request, interfaces), error)
})

test('a new cluster needs a choice between addresses, but bridges do not count', () => {
  requireSingleAddress({ eth0: interfaces.eth0, docker0: [v4('172.17.0.1')] })
  assert.throws(
    () => requireSingleAddress({ eth0: interfaces.eth0, eth2: [v4('10.0.0.1')] }),
    /multiple addresses on different interfaces \(192\.0\.2\.1 on eth0 and 10\.0\.0\.1 on eth2\)/,
  )
})

test('a machine without IPv4 chooses among its IPv6 addresses that are not link-local', () => {
  requireSingleAddress({ wg0: interfaces.wg0, docker0: [v4('172.17.0.1')] })
  assert.throws(
    () => requireSingleAddress({ wg0: interfaces.wg0, eth2: [v6('fd00::1')] }),
    /2001:db8::1 on wg0 and fd00::1 on eth2/,
  )
})
