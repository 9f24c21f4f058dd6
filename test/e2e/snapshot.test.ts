import assert from 'node:assert/strict'
import { readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster, runProgram, waitUntilUp } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { get } from '../support/http.ts'
import { ok, succeeded } from '../support/meshctl.ts'
import { createWeb, identityOf } from './recovery-fixture.ts'

test('a restore undoes removals and changes, and rejects a damaged or foreign snapshot', async () => {
  await using cluster = new DaemonCluster()
  const n1 = await cluster.startNode('manager')
  await createWeb(n1, '--replicas', '2', '-p', '8080:80')
  await ok(n1, 'node', 'update', '--label-add', 'zone=a', 'n1')
  const before = await identityOf(n1)
  const file = join(cluster.dir, 'cluster.snapshot')
  const saved = await n1.meshctl('cluster', 'snapshot', 'save', file)
  assert.equal(saved.code, 0, saved.stderr)
  assert.match(saved.stderr, /all secrets of the cluster/)
  assert.equal(statSync(file).mode & 0o777, 0o600)

  await ok(n1, 'service', 'rm', 'web')
  await ok(n1, 'swarm', 'join-token', '-q', '--rotate', 'worker')
  await ok(n1, 'node', 'update', '--label-rm', 'zone', 'n1')
  // Another service has taken the name and the port since.
  await createWeb(n1, '-p', '8080:80')
  const [beforeRestore = ''] = (await ok(n1, 'cluster', 'snapshot', 'ls', '-q')).split('\n')
  const damaged = join(cluster.dir, 'damaged.snapshot')
  const bytes = readFileSync(file)
  bytes[bytes.length - 10] = (bytes[bytes.length - 10] ?? 0) ^ 1
  writeFileSync(damaged, bytes)
  const refused = await n1.meshctl('cluster', 'snapshot', 'restore', '--yes', damaged)
  assert.equal(refused.code, 1)
  assert.match(refused.stderr, /damaged/)

  assert.match(
    await ok(n1, 'cluster', 'snapshot', 'restore', '--yes', file),
    /1 created, 2 changed, 1 removed/,
  )
  assert.deepEqual(await identityOf(n1), before)
  assert.equal(await ok(n1, 'node', 'inspect', 'n1', '--format', '{{.Spec.Labels.zone}}'), 'a')
  await waitFor('its tasks run and its port responds', async () => {
    const states = await ok(n1, 'service', 'ps', 'web', '--format', '{{.CurrentState}}')
    const { status } = await get(`http://${n1.address}:8080/`)
    return status === 200 && states.match(/^Running/gm)?.length === 2
  })
  assert.match(
    await ok(n1, 'cluster', 'snapshot', 'restore', '--yes', file),
    /0 created, 0 changed, 0 rem/,
  )

  await ok(n1, 'cluster', 'snapshot', 'restore', '--yes', beforeRestore)
  assert.notEqual(await ok(n1, 'service', 'inspect', 'web', '--format', '{{.ID}}'), before[1])
  await ok(n1, 'cluster', 'snapshot', 'restore', '--yes', file)
  await ok(n1, 'cluster', 'snapshot', 'ls')
  await n1.stop()
  const exported = join(cluster.dir, 'exported')
  const dataDir = join(n1.options.dir, 'data')
  rmSync(join(dataDir, 'raft'), { recursive: true })
  await succeeded(runProgram(n1.program, ['snapshot', exported, '--data-dir', dataDir]))

  const other = cluster.add({ name: 'other' })
  other.start()
  await waitUntilUp(other)
  const foreign = await other.meshctl('cluster', 'snapshot', 'restore', '--yes', file)
  assert.equal(foreign.code, 4)
  assert.match(foreign.stderr, /another cluster[^]*--accept snapshot:foreign/)
  await ok(other, 'cluster', 'snapshot', 'restore', '--yes', '--accept=snapshot:foreign', exported)
  assert.equal(await ok(other, 'service', 'inspect', 'web', '--format', '{{.ID}}'), before[1])
  const nodes = await ok(other, 'node', 'ls', '--format', '{{.Hostname}}')
  assert.equal(nodes, 'other', 'the nodes of the snapshot are not restored')
  const again = await other.meshctl(
    'cluster',
    'snapshot',
    'restore',
    '--yes',
    '--accept=snapshot:foreign',
    file,
  )
  assert.equal(again.code, 4, 'the cluster is no longer empty')
})
