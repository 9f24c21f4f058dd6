import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { HostLink } from '#platform/kernel/interfaces.ts'
import { runProgram } from '#test/support/daemon.ts'
import { outputOf } from '#test/support/meshctl.ts'
import { namespacesUnavailable } from '#test/support/namespaces.ts'

const skip = namespacesUnavailable() ?? false

test('reads the unicast routes of every table besides the main one', { skip }, async () => {
  const setup = `ip link set lo up
    ip route add 198.18.1.0/24 dev lo
    ip route add 198.18.128.0/24 dev lo table 52
    ip route add 198.18.128.0/17 dev lo table 52
    ip route add 198.19.0.7 dev lo table 1000
    ip route add throw 127.0.0.0/8 table 52
    ip route add local default dev lo table 7946
    ip route add 10.0.1.0/24 dev lo table 7947
    exec "$@"`
  const module = import.meta.resolve('#platform/runtime/host-routes.ts')
  const program = `import('${module}').then((it) => it.readPolicyRoutes(7947)).then(JSON.stringify).then(console.log)`
  const command = ['--net', 'sh', '-ec', setup, 'sh', process.execPath, '--eval', program]
  const routes = JSON.parse(await outputOf(runProgram('unshare', command))) as string[]
  assert.deepEqual(routes.toSorted(), ['198.18.128.0/17', '198.18.128.0/24', '198.19.0.7/32'])
})

test(
  'a check that outlives its cluster leaves the lock of the overlays free',
  { skip: namespacesUnavailable('nft', 'conntrack') ?? false },
  async () => {
    const program = join(import.meta.dirname, 'late-check.ts')
    const output = await outputOf(runProgram('unshare', ['--net', process.execPath, program]))
    assert.equal(output.trim(), 'no fault; the lock is free')
  },
)

test(
  'changes of the host and a loss of events are reported, and a renewed lease is not',
  { skip: namespacesUnavailable('nft', 'iptables-nft', 'iptables-legacy', 'busybox') ?? false },
  async () => {
    const program = join(import.meta.dirname, 'host-events.ts')
    await outputOf(runProgram('unshare', ['--net', process.execPath, program]))
  },
)

test(
  'netlink shows the links that ip has set up, and the rules of one chain',
  { skip: namespacesUnavailable('nft') ?? false },
  async () => {
    const setup = `ip link add name bridge0 address 02:00:00:00:00:01 type bridge
      ip address add 198.18.1.1/24 dev bridge0
      ip tuntap add dev tap0 mode tap user 999 multi_queue
      ip link set tap0 master bridge0 arp off up
      ip link add name port type veth peer name other
      ip link set dev port master bridge0 alias named
      ip link set dev port type bridge_slave hairpin on
      for table in 'ip one' 'ip two' 'bridge one'; do
        nft "table $table { chain x { accept; accept; }; chain y { accept; }; }"
      done
      exec "$@"`
    const program = `
      const { listHostLinks } = await import('${import.meta.resolve('#platform/kernel/interfaces.ts')}')
      const { countRules } = await import('${import.meta.resolve('#platform/kernel/nftables.ts')}')
      const chains = [['ip one', 'x'], ['bridge one', 'y'], ['ip one', 'z'], ['inet one', 'x']]
      console.log(JSON.stringify([listHostLinks(), chains.map((it) => countRules(...it))]))`
    const node = [process.execPath, '--no-warnings', '--input-type=module', '--eval', program]
    const output = await outputOf(
      runProgram('unshare', ['--net', 'sh', '-ec', setup, 'sh', ...node]),
    )
    const [links, counts] = JSON.parse(output) as [HostLink[], number[]]

    assert.deepEqual(counts, [2, 1, 0, 0])
    assert.partialDeepStrictEqual(Object.fromEntries(links.map((link) => [link.name, link])), {
      bridge0: { mac: '02:00:00:00:00:01', addresses: ['198.18.1.1'], isUp: false, usesArp: true },
      tap0: { master: 'bridge0', owner: 999, isUp: true, usesArp: false, isHairpin: false },
      port: { master: 'bridge0', alias: 'named', isHairpin: true },
    })
    const peer = links.find(({ name }) => name === 'other')
    assert.deepEqual([peer?.master, peer?.alias, peer?.owner], [undefined, undefined, undefined])
  },
)
