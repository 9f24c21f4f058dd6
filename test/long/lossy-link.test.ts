import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DaemonCluster, sleep } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { LossyLan } from '../support/lossy-lan.ts'
import { lines, runningTasks } from '../support/meshctl.ts'
import { namespacesUnavailable } from '../support/namespaces.ts'

const lossySeconds = Number(process.env['MESH_LOSSY_SECONDS'] ?? '45')

test(
  `no task is rescheduled in ${lossySeconds} s on a link with 5 % loss and up to 100 ms delay`,
  { skip: namespacesUnavailable('vde_switch', 'wirefilter') ?? false },
  async () => {
    await using scope = new AsyncDisposableStack()
    const block = '198.18.53'
    const addresses = [1, 2, 3].map((number) => `${block}.${number}`)
    const fault = { lossPercent: 5, jitterMs: 100 }
    const lan = scope.use(await LossyLan.make('lossy', addresses, fault))
    const cluster = scope.use(new DaemonCluster(block))
    for (const { prefix } of lan.hosts) await cluster.startNode('manager', { prefix })
    const [manager] = cluster.daemons
    assert.ok(manager !== undefined)
    await lines(
      manager,
      ...'service create --name web --replicas 6 -p 8080:80 meshd/whoami'.split(' '),
    )
    await waitFor('all tasks run', async () => {
      return (await runningTasks(manager, 'web')) === 6
    })
    const tasks = async (): Promise<string[]> => {
      const format = ['--no-trunc', '--format', '{{.ID}} {{.Node}} {{.DesiredState}}']
      return (await lines(manager, 'service', 'ps', 'web', ...format)).toSorted()
    }
    const before = await tasks()
    await sleep(lossySeconds * 1000)
    assert.deepEqual(await tasks(), before)
  },
)
