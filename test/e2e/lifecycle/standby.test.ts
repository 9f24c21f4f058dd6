// A daemon that is started with --standby enters and leaves clusters through its socket.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { after, before, test } from 'node:test'
import { DaemonCluster, waitUntilUp, type Daemon } from '#test/support/daemon.ts'
import { expectFindings } from '#test/support/doctor.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok, outputOf } from '#test/support/meshctl.ts'

const cluster = new DaemonCluster(undefined, { flags: ['--standby'] })
const n1 = cluster.add()
const n2 = cluster.add()

const info = (node: Daemon, field: string): Promise<string> =>
  ok(node, 'info', '--format', `{{.Swarm.${field}}}`)

const waitUntilInactive = (node: Daemon): Promise<void> =>
  waitFor('it waits', async () => (await info(node, 'LocalNodeState')) === 'inactive')

before(async () => {
  for (const node of [n1, n2]) node.start()
  await Promise.all([n1, n2].map(waitUntilInactive))
})
after(() => cluster[Symbol.asyncDispose]())

test('a waiting daemon answers as an engine that is in no swarm', async () => {
  assert.match(
    (await n1.docker('node', 'ls')).stderr,
    /not a swarm manager\. Use "docker swarm init"/,
  )
  assert.match((await n1.docker('swarm', 'leave')).stderr, /This node is not part of a swarm/)
  const invalid = await n1.docker('swarm', 'init', '--advertise-addr', 'nowhere')
  assert.match(invalid.stderr, /advertise address must be a non-zero IP address/)
})

test('the doctor checks the machine before a join, and finds a port that is taken', async () => {
  {
    await using other = createServer().listen(4789, n1.address)
    await once(other, 'listening')
    await expectFindings(
      n1,
      [/^cluster-ports error: cannot listen on \S+:4789\/tcp/],
      ['disk', 'memory'],
    )
  }
  const { Checks, Nodes } = await expectFindings(n1, [], ['disk', 'memory'])
  assert.equal(Checks.map(({ Name }) => Name).join(' '), 'engine kernel cluster-ports memory disk')
  assert.deepEqual(Nodes, [])
})

test("docker swarm init and join apply Swarm's flags, which survive a restart", async () => {
  const addresses = ['--listen-addr', `${n1.address}:2400`, '--data-path-port', '4800']
  const settings = ['--task-history-limit', '2', '--default-addr-pool', '10.44.0.0/16']
  const printed = await outputOf(n1.docker('swarm', 'init', ...addresses, ...settings))
  const [, token = '', manager = ''] = /docker swarm join --token (\S+) (\S+)/.exec(printed) ?? []
  assert.equal(manager, `${n1.address}:2400`)
  assert.match((await n1.docker('swarm', 'init')).stderr, /already part of a swarm/)
  assert.equal(await info(n1, 'Cluster.Spec.Orchestration.TaskHistoryRetentionLimit'), '2')
  await ok(n1, 'network', 'create', 'front')
  assert.match(await ok(n1, 'network', 'inspect', 'front'), /"10\.44\.0\.0\/24"/)

  const wrongToken = token.replace(/[^-]+$/, '0'.repeat(25))
  const refused = await n2.docker('swarm', 'join', '--token', wrongToken, manager)
  assert.match(refused.stderr, /A valid join token is necessary to join this cluster/)
  assert.equal(await info(n2, 'LocalNodeState'), 'inactive')
  const joined = n2.docker('swarm', 'join', '--availability', 'drain', '--token', token, manager)
  assert.equal(await outputOf(joined), 'This node joined a swarm as a worker.\n')
  const described = await ok(n1, 'node', 'inspect', 'n2')
  assert.match(described, /"Availability": "drain"/)

  await n1.stop()
  n1.start()
  await waitUntilUp(n1)
  assert.ok((await ok(n1, 'swarm', 'join-token', 'worker')).includes(manager))
})

test('init --force-new-cluster keeps the cluster, and leave deletes it', async () => {
  const id = await info(n1, 'Cluster.ID')
  await outputOf(n1.docker('swarm', 'init', '--force-new-cluster', '--autolock'))
  assert.equal(await info(n1, 'Cluster.Spec.EncryptionConfig.AutoLockManagers'), 'true')
  assert.equal(await info(n1, 'Cluster.ID'), id)
  assert.match(await ok(n1, 'network', 'ls'), /front/)
  assert.equal(await outputOf(n1.docker('swarm', 'leave', '--force')), 'Node left the swarm.\n')
  assert.equal(await info(n1, 'LocalNodeState'), 'inactive')
  await ok(n1, 'swarm', 'init')
  assert.notEqual(await info(n1, 'Cluster.ID'), id)
  assert.doesNotMatch(await ok(n1, 'network', 'ls'), /front/)
  assert.ok((await ok(n1, 'swarm', 'join-token', 'worker')).includes(':2377'))
})
