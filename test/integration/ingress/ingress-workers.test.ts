import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import type { Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, afterEach, beforeEach, describe, test } from 'node:test'
import type { Engine } from '../../../src/io/engine.ts'
import { probeRing } from '../../../src/kernel/uring/ring-probe.ts'
import { IngressSupervisor } from '../../../src/ingress-control/ingress-supervisor.ts'
import { TestCluster } from '../../mesh/identity/test-cluster.ts'
import { eventually } from '../../support/eventually.ts'
import { endpointOf, tableOf, taskAt } from '../../src/ingress/test-routes.ts'
import { ask, dialled, freePort, TestTasks } from '../../src/ingress/test-tasks.ts'
import { supervisorOptions } from './supervisor-options.ts'

/** The real ingress, with several threads on real sockets. */
const host = '127.0.0.1'
const cluster = new TestCluster()
const folder = mkdtempSync(join(tmpdir(), 'ingress-'))
process.env['TEST_BLOCK_DIR'] = folder
process.env['NODE_OPTIONS'] = `--import=${new URL('blockable-worker.ts', import.meta.url).href}`
after(() => rmSync(folder, { recursive: true, force: true }))

function stories(engine: Engine): void {
  let tasks: TestTasks
  let port: number
  let dataPathPort: number
  let supervisor: IngressSupervisor

  beforeEach(() => {
    tasks = new TestTasks()
  })

  afterEach(async () => {
    tasks.close()
    await supervisor.stop({ leaveRunning: false })
  })

  /** Workers that all serve a task, which answers `a` with `a`. */
  async function start(workers: number, task = tasks.named('a')): Promise<void> {
    port = await freePort()
    dataPathPort = await freePort()
    const dataDir = mkdtempSync(join(folder, 'node-'))
    const options = { ...supervisorOptions, dataDir, dataPathPort }
    supervisor = await IngressSupervisor.start({ ...options, engine, workers })
    const { nodeId, ...identity } = await cluster.member()
    supervisor.setIdentity({ nodeId, ...identity })
    const localTasks = [taskAt('a', await task)]
    const table = tableOf(nodeId, { port, endpoints: [endpointOf('a', nodeId)], localTasks })
    supervisor.setRoutes(table)
    await eventually(async () => {
      assert.ok(supervisor.appliedVersion >= table.version)
      assert.equal(await ask(tasks.client(host, port), 'a'), 'a')
    })
  }

  async function block(end: 'throw' | 'vanish' | 'go on'): Promise<void> {
    const file = join(folder, `${supervisor.pid}-block`)
    writeFileSync(file, end)
    await eventually(() => assert.ok(existsSync(`${file}ed`)))
  }

  /** By a worker that is not blocked. */
  function served(): Promise<Socket> {
    const clients = Array.from({ length: 16 }, async () => {
      const client = tasks.client(host, port)
      client.write('x')
      await once(client, 'data')
      return client
    })
    return Promise.any(clients)
  }

  const unblock = (): void => rmSync(join(folder, `${supervisor.pid}-blocked`))

  for (const end of ['throw', 'vanish'] as const) {
    test(`whoever waits for a worker that is to ${end} is served by another`, async () => {
      await start(3)
      await block(end)
      const answers = Array.from({ length: 64 }, () => ask(tasks.client(host, port), ''))
      const all = Promise.allSettled(answers)
      // Of those who came to the others.
      await Promise.any(answers)
      await new Promise((resolve) => setTimeout(resolve, 100))
      unblock()
      const lost = (await all).filter((each) => each.status === 'rejected' || each.value !== 'a')
      // Node accepts one more client of each port for a thread that it has stopped.
      const most = engine === 'node' && end === 'vanish' ? 1 : 0
      assert.ok(lost.length <= most, `${lost.length} of ${answers.length}`)
    })
  }

  test('a signal to end is heeded at once, although a worker with clients is busy', async () => {
    await start(2, tasks.echo())
    const client = tasks.client(host, port)
    client.write('first')
    await once(client, 'data')
    await block('go on')
    const stopping = new Promise<void>((resolve) => supervisor.onStopRequested(resolve))
    const other = await served()
    let answers = 0
    other.on('data', () => {
      answers += 1
      other.write('x')
    })
    other.write('x')
    process.kill(supervisor.pid ?? 0, 'SIGTERM')
    await stopping
    other.destroy()
    // A tenth of a second is some hundred of them, and fewer on a machine that is busy itself.
    assert.ok(answers < 100, `after ${answers} answers of the other worker`)
    // By the busy one, too, which does not know yet.
    await eventually(async () => {
      for (let at = 0; at < 40; at++) {
        const to = at % 2 === 0 ? port : dataPathPort
        assert.equal(await dialled(tasks.client(host, to)), 'ECONNREFUSED')
      }
    })
    unblock()
    assert.equal(await ask(client, ' and last'), ' and last')
  })
}

describe('workers on sockets of Node', () => stories('node'))
describe('workers on rings', { skip: probeRing() ?? false }, () => stories('io_uring'))
