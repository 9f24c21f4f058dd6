import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DaemonCluster } from '../support/daemon.ts'
import { eventually } from '../support/eventually.ts'
import { getOver } from '../support/http.ts'
import { lines, ok } from '../support/meshctl.ts'
import { NamespaceSockets } from '../support/namespace-sockets.ts'
import { Lan, namespacesUnavailable } from '../support/namespaces.ts'

const skip = namespacesUnavailable() ?? false

test('machines with only IPv6 form a cluster without an address flag', { skip }, async () => {
  using lan = new Lan('ipv6', [[], []])
  await using cluster = new DaemonCluster('unused', { flags: ['--listen-addr', '0.0.0.0'] })
  for (const [at, { prefix }] of lan.hosts.entries()) {
    await cluster.startNode(at === 0 ? 'manager' : 'worker', {
      prefix,
      address: `[${lan.useOnlyIpv6(at + 1)}]`,
    })
  }
  const manager = cluster.daemons[0] ?? assert.fail()
  assert.deepEqual(await lines(manager, 'node', 'ls', '--format', '{{.Address}}'), [
    'fd00:60::1',
    'fd00:60::2',
  ])
  const flags = ['--name', 'web', '-p', '8080:80', '--constraint', 'node.hostname==n2']
  await ok(manager, 'service', 'create', '-d', ...flags, 'meshd/whoami')
  await using client = new NamespaceSockets(lan.hosts[1]?.prefix ?? [])
  await eventually(async () => {
    const socket = await client.connect({ from: 'fd00:60::2', host: 'fd00:60::1', port: 8080 })
    assert.equal((await getOver(socket, {})).status, 200)
  })
  assert.match(
    (await manager.meshctl('doctor', '--verbose')).stdout,
    /^cluster-ports +ok +16 probes from 2 nodes$/m,
  )
})
