import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { loadCatalogCache } from '#mesh/node/replica/catalog-cache.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { DaemonCluster, waitUntilUp, type Daemon } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { get, getOver, type TestResponse } from '../support/http.ts'
import { lines, runningTasks } from '../support/meshctl.ts'
import { NamespaceSockets } from '../support/namespace-sockets.ts'
import { Lan, namespacesUnavailable } from '../support/namespaces.ts'

const port = 18052

const request = ({ address }: Daemon): Promise<TestResponse> => get(`http://${address}:${port}`)
const isServed = async (daemon: Daemon): Promise<boolean> => (await request(daemon)).status === 200

async function createWeb(manager: Daemon, ...flags: string[]): Promise<void> {
  const args = [
    'service',
    'create',
    '--update-monitor=1s',
    '--name',
    'web',
    '--publish',
    `${port}:80`,
  ]
  const { code, stderr } = await manager.meshctl(...args, ...flags, 'meshd/whoami')
  assert.equal(code, 0, stderr)
}

test('workers keep serving without a manager, through a restart and the loss of another worker', async () => {
  await using cluster = new DaemonCluster()
  const [manager, second, , fourth] = await cluster.startNodes(
    'manager',
    'worker',
    'worker',
    'worker',
  )
  await createWeb(manager, '--mode', 'global', '--constraint', 'node.role==worker')
  await waitFor('all workers serve', async () => {
    return (await runningTasks(manager, 'web')) === 3 && (await isServed(fourth))
  })
  await waitFor('the worker has saved the three tasks', async () => {
    const saved = await loadCatalogCache(new FsDisk(join(second.options.dir, 'data')), silentLog)
    return saved?.upserts.filter(({ kind }) => kind === 'task').length === 3
  })
  await manager.killNode()

  await second.stop()
  second.start()
  await waitUntilUp(second)
  await waitFor('the restarted worker serves from its saved catalog', () => isServed(second))
  const tasks = new Set<string | undefined>()
  // The worker's task was a process and ended with its daemon. Only a manager could replace it.
  await waitFor('it routes to the tasks of the other workers', async () => {
    tasks.add((await request(second)).fields['task'])
    return tasks.size === 2
  })

  await fourth.killNode()
  await waitFor('a lost worker leaves the routes', async () => {
    const seen = new Set<string | undefined>()
    for (let time = 0; time < 10; time++) {
      const { status, fields } = await request(second)
      assert.equal(status, 200)
      seen.add(fields['task'])
    }
    return seen.size === 1
  })
})

const block = '198.18.52'
const skip = namespacesUnavailable() ?? false

test(
  'a task that was replaced during a partition stops, and gets no more requests',
  { skip },
  async () => {
    await using scope = new AsyncDisposableStack()
    const lan = scope.use(new Lan('fence', [[`${block}.1`], [`${block}.2`], [`${block}.3`]]))
    const cluster = scope.use(new DaemonCluster(block))
    const [first] = lan.hosts
    assert.ok(first !== undefined)
    const client = scope.use(new NamespaceSockets(first.prefix))
    for (const [at, { prefix }] of lan.hosts.entries()) {
      await cluster.startNode(at === 0 ? 'manager' : 'worker', { prefix })
    }
    const [manager] = cluster.daemons
    assert.ok(manager !== undefined)
    const respondingTask = async (): Promise<string | undefined> => {
      const socket = await client.connect({ from: `${block}.1`, host: `${block}.1`, port })
      const { status, fields } = await getOver(socket, {})
      assert.equal(status, 200)
      return fields['task']
    }
    await createWeb(manager, '--constraint', 'node.role==worker', '--label=mesh.reschedule=2s')
    await waitFor('the service responds', async () => (await respondingTask()) !== undefined)
    const before = await respondingTask()
    const [node = ''] = await lines(manager, 'service', 'ps', 'web', '--format', '{{.Node}}')
    const number = Number(node.slice(1))
    assert.ok(number === 2 || number === 3, node)

    lan.setPlugged(number, false)
    await waitFor(
      'another worker runs the service',
      async () => (await respondingTask()) !== before,
      40_000,
    )
    const after = await respondingTask()
    lan.setPlugged(number, true)
    const responders = new Set<string | undefined>()
    await waitFor('the old task is reported as shut down', async () => {
      responders.add(await respondingTask())
      const format = ['--no-trunc', '--format', '{{.ID}} {{.CurrentState}}']
      const states = await lines(manager, 'service', 'ps', 'web', ...format)
      const old = states.find((line) => before !== undefined && line.startsWith(before))
      return old === undefined || /shutdown/i.test(old)
    })
    for (let time = 0; time < 20; time++) responders.add(await respondingTask())
    assert.deepEqual([...responders], [after])
  },
)
