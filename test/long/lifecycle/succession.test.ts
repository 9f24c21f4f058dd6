// A manager that was only cut off, or is suspended, while its worker recovers the cluster.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { createWeb } from '#test/e2e/recovery-fixture.ts'
import { DaemonCluster, joinLine, waitUntilUp, type Daemon } from '#test/support/daemon.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { get } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'

const siteOn = ({ address }: Daemon) => get(`http://${address}:8080/`)

const waitUntilStopped = (daemon: Daemon) =>
  eventually(async () => {
    const { stdout } = await daemon.meshctl('doctor')
    assert.match(stdout, /stopped its tasks, because n2 has recovered[^]*swarm leave/)
  })

/** Starts the manager n1 and the worker n2, with a site and a backup on n2. Returns the arguments that recover it. */
async function startPair(cluster: DaemonCluster) {
  const [n1, n2] = await cluster.startNodes('manager', 'worker')
  await createWeb(n1, '--replicas', '2', '-p', '8080:80')
  const added = await ok(n1, 'backup', 'target', 'add', 'n2', 'node:n2')
  const password = join(cluster.dir, 'password')
  writeFileSync(password, /Password: (\S+)/.exec(added)?.[1] ?? '')
  await ok(n1, 'backup', 'run')
  return { n1, n2, recover: ['cluster', 'recover', 'node:n2', '--password-file', password, '-y'] }
}

test('a running manager stops when it reaches its successor, until it is forced or joins', async (t) => {
  await using cluster = new DaemonCluster()
  const { n1, n2, recover } = await startPair(cluster)
  process.kill(n1.pid, 'SIGSTOP')
  try {
    // A wrong password or a drill leaves the worker in its cluster.
    const wrong = recover.with(4, join(cluster.dir, 'wrong'))
    writeFileSync(wrong[4] ?? '', 'wrong')
    await eventually(async () => assert.match((await n2.meshctl(...wrong)).stderr, /does not open/))
    assert.match((await n2.meshctl(...recover, '--drill')).stderr, /needs a spare machine/)
    assert.equal(await ok(n2, 'info', '--format', '{{.Swarm.ControlAvailable}}'), 'false')

    assert.match(await ok(n2, ...recover), /Created a new cluster[^]*The cluster is recovered/)
    await eventually(async () => assert.equal((await siteOn(n2)).status, 200))
  } finally {
    process.kill(n1.pid, 'SIGCONT')
  }
  const resumedMs = performance.now()
  await waitUntilStopped(n1)
  t.diagnostic(`n1 had stopped after ${Math.round(performance.now() - resumedMs)} ms`)
  await assert.rejects(siteOn(n1), /ECONNREFUSED/)

  // It stays stopped without its successor.
  await Promise.all([n1.stop(), n2.stop()])
  n1.start()
  await waitUntilStopped(n1)
  n2.start()
  await waitUntilUp(n2)

  await ok(n1, 'swarm', 'init', '--force-new-cluster')
  await eventually(async () => {
    assert.match((await n1.meshctl('doctor')).stdout, /n2.* belongs to another cluster/)
  })
  assert.equal(await ok(n1, 'service', 'ls', '--format', '{{.Name}}'), 'web')
})

test('a stopped manager leaves, and joins its successor', async () => {
  await using cluster = new DaemonCluster()
  const { n1, n2, recover } = await startPair(cluster)
  await n1.killNode()
  await eventually(() => ok(n2, ...recover))
  n1.start()
  await waitUntilStopped(n1)

  await ok(n1, 'swarm', 'leave')
  const [token = '', address = ''] = (await joinLine(n2, 'worker')).split('@')
  await ok(n1, 'swarm', 'join', '--token', token, address)
  await waitFor('n1 serves the site', async () => (await siteOn(n1)).status === 200)
})
