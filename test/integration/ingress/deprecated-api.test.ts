// Only the `node` engine may call `process.binding`, which is deprecated (DEP0111).
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { probeRing } from '#platform/kernel/uring/ring-probe.ts'
import { DaemonCluster, reserveAddressBlock, runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { get } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'

const skip = probeRing() ?? false

// Every child process, and each of its threads, now dies on its first use of a deprecated API.
process.env['NODE_OPTIONS'] = '--pending-deprecation --throw-deprecation'

test('the daemon and an io_uring ingress serve without a deprecated API', { skip }, async () => {
  const flags = ['--ingress-engine', 'io_uring']
  await using cluster = new DaemonCluster(reserveAddressBlock(), { flags })
  const node = await cluster.startNode('manager')
  await ok(
    node,
    ...'service create --name web --update-monitor 1s --publish 18080:80 meshd/whoami'.split(' '),
  )
  await waitFor('the service responds', async () => {
    return (await get(`http://${node.address}:18080/`)).status === 200
  })
  assert.doesNotMatch(node.log(), /DeprecationWarning/)
})

test('the node engine calls process.binding only when it opens a connection', async () => {
  const src = new URL('../../../src/', import.meta.url).href
  const source = `
    import { noopHandler } from '${src}platform/io/loop.ts'
    import { NodeLoop } from '${src}platform/io/node/node-loop.ts'
    import { systemClock } from '${src}platform/runtime/system-clock.ts'
    const loop = new NodeLoop(systemClock)
    loop.listen({ host: '127.0.0.1', port: 0, reusePort: false }, {
      onListening: (address) => setImmediate(() => {
        console.log('listening')
        loop.connect(address, noopHandler, 1000)
      }),
      onAccept: () => null,
    })`
  const args = ['--input-type=module', '--eval', source]
  const { stdout, stderr } = await runProgram(process.execPath, args, { timeoutMs: 30_000 })
  assert.equal(stdout, 'listening\n')
  assert.match(stderr, /DEP0111/)
})
