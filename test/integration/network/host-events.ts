// Changes the network of its own namespace, and checks what the kernel's events and the checksum of
// legacy iptables show of that.
import assert from 'node:assert/strict'
import { execSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { legacyFilterChecksum } from '#platform/kernel/legacy-iptables.ts'
import { hostEvents } from '#platform/runtime/host-watch.ts'
import { waitFor } from '#test/support/eventually.ts'

const sh = (script: string, input = ''): void => void execSync(`set -e; ${script}`, { input })

/** Whether the netlink sockets of this namespace have no unread event. The fifth column is `Rmem`. */
function areEventsRead(): boolean {
  const [, ...sockets] = readFileSync('/proc/net/netlink', 'utf8').trim().split('\n')
  return sockets.every((line) => line.split(/\s+/)[4] === '0')
}

// The kernel would announce `::1` at some later time. It queues every other event before its command ends.
sh('cd /proc/sys/net; [ ! -d ipv6 ] || echo 1 >ipv6/conf/lo/disable_ipv6')
sh('ip link set lo up; nft add table ip t; nft "add set ip t s { type ipv4_addr; }"')
let events: boolean[] = []
let isLost = false
using subscription = hostEvents(
  'addresses',
  'routes',
  'nftables',
)({ onEvent: (isChange) => events.push(isChange), onLost: () => (isLost = true) })
assert.ok(subscription)

const lease = 'ip address replace 198.18.0.1/24 dev lo valid_lft 60 preferred_lft 60'
for (const [script, isChange] of [
  [lease, true],
  [lease, false],
  ['ip route add 198.18.1.0/24 dev lo table 7', true],
  ['ip rule add pref 9 lookup 7', true],
  ['ip address flush dev lo to 198.18.0.0/24', true],
  [lease, true],
  ['ip link add br0 type bridge', true],
  ['nft add element ip t s { 198.18.0.9 }', false],
  ['iptables-nft -A INPUT -j ACCEPT', true],
  ['nft flush ruleset', true],
] as const) {
  events = []
  sh(script)
  await waitFor(`the events of ${script} are read`, areEventsRead)
  assert.ok(events.length > 0, script)
  assert.equal(events.includes(true), isChange, script)
}

// The event loop is blocked meanwhile, so the socket's buffer overflows.
const routes = Array.from({ length: 60_000 }, (_, at) => `198.19.${at >> 8}.${at & 255}`)
sh('ip -batch -', routes.map((route) => `route add ${route} dev lo\n`).join(''))
await waitFor('the loss is reported', () => isLost)

assert.equal(legacyFilterChecksum(), 0)
const checksums = new Set<number | null>([null, 0])
for (const change of [
  '-A INPUT -p tcp --dport 1',
  '-R INPUT 1 -p tcp --dport 2',
  '-F',
  '-P INPUT DROP',
]) {
  sh(`iptables-legacy ${change}`)
  assert.ok(!checksums.has(legacyFilterChecksum()), change)
  checksums.add(legacyFilterChecksum())
}
sh('iptables-legacy -A INPUT -j ACCEPT')
const before = legacyFilterChecksum()
sh('busybox ping -c 1 127.0.0.1')
assert.equal(legacyFilterChecksum(), before, 'counters are no change')
