import assert from 'node:assert/strict'
import { test } from 'node:test'
import { callApi } from '#test/support/api-server.ts'
import { DaemonCluster, waitUntilUp, joinLine, sleep, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { get } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import { createWeb, identityOf } from '../recovery-fixture.ts'

const isManager = async (daemon: Daemon): Promise<boolean> =>
  (await ok(daemon, 'info', '--format', '{{.Swarm.ControlAvailable}}')) === 'true'

/**
 * Creates services continuously until `signal` aborts. Returns the names that were acknowledged.
 */
async function createServicesUntil(daemon: Daemon, signal: AbortSignal): Promise<string[]> {
  const names: string[] = []
  for (let count = 0; !signal.aborted; count++) {
    const Name = `by-${daemon.options.name}-${count}`
    const spec = {
      Name,
      TaskTemplate: { ContainerSpec: { Image: 'x' } },
      Mode: { Replicated: { Replicas: 0 } },
    }
    const call = { method: 'POST', path: '/services/create', body: spec }
    const status = await callApi(daemon.socketPath, call).then(
      (reply) => reply.status,
      () => null,
    )
    if (status === 201) names.push(Name)
    else await sleep(20)
  }
  return names
}

test('--force-new-cluster on one of three managers recovers the same cluster', async (t) => {
  await using cluster = new DaemonCluster()
  const [n1, n2, n3] = await cluster.startManagers(3)
  assert.ok(n1 !== undefined && n2 !== undefined && n3 !== undefined)
  const worker = await cluster.startNode('worker')
  await waitFor('three managers are voters', async () => {
    const lines = await ok(n1, 'node', 'ls', '--format', '{{.ManagerStatus}}')
    return lines.match(/Leader|Reachable/g)?.length === 3
  })
  await createWeb(n1, '--replicas', '2', '-p', '8080:80')
  const before = await identityOf(n1)
  await Promise.all([n2.killNode(), n3.killNode()])
  await n1.stop()

  n1.start(undefined, ['--force-new-cluster'])
  await waitUntilUp(n1)
  await waitFor('n1 is the only manager', async () => {
    const { code, stdout } = await n1.meshctl('node', 'ls', '--format', '{{.ManagerStatus}}')
    return code === 0 && stdout.replaceAll('\n', '') === 'Leader'
  })
  assert.deepEqual(await identityOf(n1), before, 'ids and tokens are unchanged')
  await ok(n1, 'service', 'scale', '--detach', 'web=3')
  await waitFor('the worker is ready and routes', async () => {
    const { status } = await get(`http://${worker.address}:8080/`)
    const lines = await ok(n1, 'node', 'ls', '--format', '{{.Hostname}} {{.Status}}')
    return status === 200 && /n4 Ready/.test(lines)
  })

  const n5 = cluster.add()
  n5.start(await joinLine(n1, 'manager'))
  await waitUntilUp(n5)
  await waitFor('the new node is a manager', () => isManager(n5))

  // Restart a majority of the old cluster together: these two could form a quorum of their own.
  n2.start()
  n3.start()
  const writing = new AbortController()
  t.after(() => writing.abort())
  const written = [n2, n3].map((manager) => createServicesUntil(manager, writing.signal))
  for (const manager of [n2, n3]) {
    await waitFor('a lost manager comes back as a worker', async () => {
      return manager.isRunning && !(await isManager(manager))
    })
  }
  writing.abort()
  const kept = (await ok(n1, 'service', 'ls', '--format', '{{.Name}}')).split('\n')
  const lost = (await Promise.all(written)).flat().filter((name) => !kept.includes(name))
  assert.deepEqual(lost, [], 'the old managers acknowledged writes that were lost')
  assert.match(n2.log(), /meshctl node promote n2/)
  await ok(n1, 'node', 'promote', 'n2')
  await waitFor('n2 is a manager again', () => isManager(n2))

  // After a restart without the flag, the recovered node is an ordinary manager.
  await n1.stop()
  n1.start()
  await waitUntilUp(n1)
  await waitFor('three managers are reachable', async () => {
    const { code, stdout } = await n1.meshctl('node', 'ls', '--format', '{{.ManagerStatus}}')
    return code === 0 && stdout.match(/Leader|Reachable/g)?.length === 3
  })
})

test('--force-new-cluster fails on an empty data directory', async () => {
  await using cluster = new DaemonCluster()
  const daemon = cluster.add()
  daemon.start(undefined, ['--force-new-cluster'])
  await daemon.exited()
  assert.equal(daemon.exitCode, 1)
  assert.match(daemon.log(), /no cluster state to recover/)
})
