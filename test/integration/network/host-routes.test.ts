import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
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
