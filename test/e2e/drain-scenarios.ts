// Sends requests without retries while tasks, nodes and daemons start and stop. The first node runs
// no task of `web`: its daemon is killed, and process tasks would be killed with it.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request } from 'node:http'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import type { ApiTask } from '#model/responses/objects.ts'
import { callApi } from '../support/api-server.ts'
import { loadTargetCommand } from '../support/load/load-target.ts'
import { DaemonCluster, waitUntilUp, sleep, type Daemon } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { get } from '../support/http.ts'
import { ok } from '../support/meshctl.ts'
import { WebSocketEchoClients, UploadClient } from '../support/load/long-lived-clients.ts'
import { HeldConnections, OpenLoopLoad } from '../support/load/open-loop.ts'

const port = 18080
/** A second port of the same tasks, in HTTP mode. */
const httpPort = 18082
const ports = [port, httpPort]
const drainMs = 1000
/** A drain timeout that a service without connections must not wait for. */
const longDrainMs = 60_000
/** Counts over all scenarios. */
const totals = { requests: 0, uploads: 0, echoes: 0, goingAwayCloses: 0 }
let cluster: DaemonCluster
let nodes: [Daemon, Daemon, Daemon]

before(async () => {
  cluster = new DaemonCluster()
  nodes = [...(await cluster.startManagers(3))] as [Daemon, Daemon, Daemon]
  await ok(
    nodes[1],
    ...['service', 'create', '--name', 'web', '--replicas', '8', '--publish', `${port}:80`],
    ...['--publish', `${httpPort}:80`, '--label', `mesh.ingress.${httpPort}.protocol=http`],
    // The long grace period lets a task finish its requests after the stop signal.
    ...['--label', `mesh.drain=${drainMs}ms`, '--stop-grace-period', '30s'],
    ...['--restart-delay', '100ms', '--update-parallelism', '2', '--update-monitor', '200ms'],
    ...['--constraint', 'node.hostname!=n1', 'any', ...loadTargetCommand],
  )
  await ok(
    nodes[1],
    ...['service', 'create', '--name', 'other', '--replicas', '3'],
    ...['--publish', `${port + 1}:80`, '--label', `mesh.drain=${longDrainMs}ms`, 'meshd/whoami'],
  )
  await waitForWeb(8)
})

after(() => cluster[Symbol.asyncDispose]())

/** Scaling, a daemon restart and a node drain. They leave eight tasks running. */
export function plannedChangeScenarios(): void {
  test('scaling down fails no request, and open connections live until the drain deadline', async () => {
    const hosts = nodes.map(({ address }) => address)
    const held = await HeldConnections.open(24, hosts, port)
    const openedMs = performance.now()
    let scaledMs = 0
    await underLoad(nodes, async () => {
      scaledMs = performance.now() - openedMs
      await ok(nodes[1], 'service', 'scale', 'web=2')
      await waitForWeb(2)
    })
    const cut = held.closedAfterMs
    assert.ok(cut.length > 0, 'no connection was open to a task that stopped')
    assert.ok(held.openCount > 0, 'connections to tasks that stay were cut')
    assert.ok(Math.min(...cut) > scaledMs + drainMs, `cut after ${cut.join()} ms`)
    held.close()
  })

  test('an update counts the responses that its drain has cut off, on all nodes', async () => {
    const endless = `require('node:http').createServer((_req, res) => res.write('x'))
      .listen(process.env.PORT, process.env.HOST)`
    const streamPort = port + 3
    await ok(
      nodes[1],
      ...['service', 'create', '--name', 'endless', '--publish', `${streamPort}:80`],
      ...['--label', `mesh.ingress.${streamPort}.protocol=http`, '--label', 'mesh.drain=200ms'],
      ...['--update-monitor', '2s', 'any', process.execPath, '-e', endless],
    )
    for (const { address: host } of nodes) {
      await waitFor(`${host} streams`, async () => {
        const req = request({ host, port: streamPort, agent: false }).end()
        const [res] = await once(req, 'response').catch(() => [])
        req.on('error', () => {})
        return res?.on('error', () => {}).resume().statusCode === 200
      })
    }

    const { stderr } = await nodes[1].meshctl('service', 'update', '--force', 'endless')
    assert.match(stderr, /endless: the drain cut off 3 responses; .*mesh\.drain/)
    await ok(nodes[1], 'service', 'rm', 'endless')
  })

  test('scaling up, and removing another service, fail no request', async (t) => {
    await underLoad(nodes, async () => {
      await ok(nodes[1], 'service', 'scale', 'web=8')
      const startedMs = performance.now()
      await ok(nodes[1], 'service', 'scale', 'other=1')
      await waitFor(
        'two idle tasks have stopped',
        async () => {
          return (await runningTasksOf('other')).length === 1
        },
        longDrainMs / 2,
      )
      t.diagnostic(`idle tasks stopped after ${sinceMs(startedMs)} ms`)
      await ok(nodes[1], 'service', 'rm', 'other')
      await waitForWeb(8)
    })
  })

  test('restarting a daemon after SIGKILL or SIGUSR2 breaks no connection', async () => {
    const [first] = nodes
    const closesBefore = totals.goingAwayCloses
    await underLoad(nodes, async () => {
      await first.killDaemon()
      await restartDaemon(first)
      process.kill(first.pid, 'SIGUSR2')
      await first.exited()
      await restartDaemon(first)
    })
    assert.equal(totals.goingAwayCloses, closesBefore, 'WebSockets did not stay open')
  })

  test('draining a node, and its return, fail no request', async () => {
    await underLoad(nodes, async () => {
      await ok(nodes[1], 'node', 'update', '--availability', 'drain', 'n3')
      const third = await idOf('n3')
      const left = (await runningTasksOf('web')).filter((task) => task.NodeID === third)
      assert.deepEqual(left, [], 'the command returns only when the node may leave')
      await waitForWeb(8)
      await ok(nodes[1], 'node', 'update', '--availability', 'active', 'n3')
      // New tasks go to the node with the fewest.
      await ok(nodes[1], 'service', 'scale', 'web=2')
      await ok(nodes[1], 'service', 'scale', 'web=8')
      await waitForWeb(8)
    })
  })
}

/** Killed processes and nodes that stop or leave. They start from eight running tasks. */
export function processLossScenarios(): void {
  test('SIGKILL to a task fails only the requests that were in flight', async (t) => {
    const pid = Number((await get(url(nodes[1]))).fields['pid'])
    const clients = 18
    const load = new OpenLoopLoad({ urls: urlsOf(nodes), periodMs: 5, keepAliveClients: clients })
    await sleep(500)
    assert.equal(load.failed.length, 0)
    const completed = load.results.length
    process.kill(pid, 'SIGKILL')
    while (!hasExited(pid)) await sleep(1)
    const exitedMs = load.nowMs
    const last = load.sent
    await sleep(1500)
    await waitForWeb(8)
    await load.end()
    const summary = load.failed.map(({ kind, atMs }) => `${kind} at ${atMs - exitedMs} ms`).join()
    t.diagnostic(
      `${load.failed.length} of ${load.results.length} failed: ${summary}; ` +
        `in flight: ${last - completed} when it exited`,
    )
    const later = load.failed.filter(({ number }) => number > last)
    // Once the process has exited, new connections go to other tasks.
    assert.deepEqual(
      later.filter(({ kind }) => kind === 'new'),
      [],
    )
    // A keep-alive client may not have seen the close yet. It fails once and reconnects.
    assert.ok(later.length <= clients, `${later.length} failed on keep-alive connections`)
  })

  test('a killed ingress is replaced, and requests through other nodes succeed', async (t) => {
    const [first, second, third] = nodes
    await underLoad([second, third], async () => {
      const outagesMs = [await killIngress(first), await killIngress(first)]
      const { text } = await callApi(first.socketPath, { method: 'GET', path: '/metrics' })
      t.diagnostic(`responds again after ${outagesMs.join(' and ')} ms`)
      assert.match(text, /^meshd_ingress_take_overs_total 2$/m)
    })
  })

  test('tasks that stop while a daemon is down fail no request through its node', async () => {
    const [first] = nodes
    await underLoad(nodes, async () => {
      await first.killDaemon()
      // Its ingress keeps a route table in which most tasks are about to stop.
      await ok(nodes[1], 'service', 'scale', 'web=2')
      await waitForWeb(2)
      await restartDaemon(first)
      await ok(nodes[1], 'service', 'scale', 'web=8')
      await waitForWeb(8)
    })
  })

  test('a node that leaves fails no request, and its tasks are rescheduled at once', async () => {
    const fourth = await cluster.startNode('worker')
    await waitFor('n4 is ready', async () => {
      const { Status } = await withClient((client) => client.call('GET /nodes/{}', 'n4'))
      return Status.State === 'ready'
    })
    await ok(nodes[1], 'service', 'scale', 'web=10')
    await waitForWeb(10)
    const id = await idOf('n4')
    const onFourth = (await runningTasksOf('web')).filter((task) => task.NodeID === id)
    assert.ok(onFourth.length > 0, 'n4 has no task to lose')
    await underLoad(nodes, async () => {
      const { code, stderr } = await fourth.meshctl('swarm', 'leave')
      assert.equal(code, 0, stderr)
      await fourth.stop()
      // A node that stopped gets 30 s to come back. One that left must not be waited for.
      await waitForWeb(10)
    })
    assert.ok((await runningTasksOf('web')).every((task) => task.NodeID !== id))
    await ok(nodes[1], 'service', 'scale', 'web=8')
    await waitForWeb(8)
  })

  test('SIGTERM to a node fails no request that comes in through another one', async () => {
    const [first, second, third] = nodes
    const thirdId = await idOf('n3')
    const onThird = async (): Promise<string[]> =>
      (await tasksOf('web')).filter((task) => task.NodeID === thirdId).map((task) => task.ID)
    const assigned = await onThird()
    assert.ok(
      (await runningTasksOf('web')).some((task) => task.NodeID === thirdId),
      'n3 has no task to lose',
    )
    const uploads = Array.from({ length: 6 }, () => upload(third))
    await underLoad([first, second], async () => {
      await third.stop()
      // These uploads came in through the stopping node, and were open at the SIGTERM.
      assert.deepEqual(await Promise.all(uploads), Array(6).fill(200))
      // The node reports at once that it is stopping, so no replacement is scheduled on it.
      await waitForWeb(8)
      const later = (await onThird()).filter((id) => !assigned.includes(id))
      assert.deepEqual(later, [], 'tasks were given to a node that stops')
      await restartDaemon(third)
    })
  })
}

/** At least `updates` rolling updates, and more until all scenarios have sent `wantedRequests`. */
export function updateScenario(updates: number, wantedRequests: number): void {
  test(`${updates} rolling updates fail no request, with ${wantedRequests} requests in total`, async (t) => {
    await underLoad(nodes, async (load) => {
      // So that both nodes replace tasks.
      await ok(nodes[1], 'service', 'scale', 'web=2')
      await ok(nodes[1], 'service', 'scale', 'web=4')
      await waitForWeb(4)
      const requestCount = (): number => totals.requests + load.results.length
      for (let update = 0; update < updates || requestCount() < wantedRequests; update++) {
        const before = new Set((await runningTasksOf('web')).map((task) => task.ID))
        const order = update % 2 === 0 ? 'start-first' : 'stop-first'
        await ok(
          nodes[1],
          'service',
          'update',
          '--detach',
          '--force',
          '--update-order',
          order,
          'web',
        )
        await waitFor('every task was replaced', async () => {
          return (await runningTasksOf('web')).every((task) => !before.has(task.ID))
        })
        await waitForWeb(4)
      }
    })
    t.diagnostic(JSON.stringify(totals))
  })
}

const url = (node: Daemon, at = port): string => `http://${node.address}:${at}/`

const sinceMs = (startedMs: number): number => Math.round(performance.now() - startedMs)

/** Kills a node's ingress, and returns the milliseconds until the node responds again. */
async function killIngress(node: Daemon): Promise<number> {
  const pid = Number(readFileSync(join(node.options.dir, 'data/ingress.pid'), 'utf8'))
  const startedMs = performance.now()
  process.kill(pid, 'SIGKILL')
  while (!hasExited(pid)) await sleep(1)
  for (;;) {
    const isBack = await get(url(node)).then(
      () => true,
      () => false,
    )
    if (isBack) return sinceMs(startedMs)
    assert.ok(sinceMs(startedMs) < 30_000, 'the ingress did not come back')
    await sleep(5)
  }
}

/** Whether all threads of a process have exited. Until then its ports stay open. */
function hasExited(pid: number): boolean {
  try {
    const threads = readdirSync(`/proc/${pid}/task`)
    return threads.length === 1 && /^State:\tZ/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'))
  } catch {
    return true
  }
}

const urlsOf = (through: readonly Daemon[]): string[] =>
  through.flatMap((node) => ports.map((at) => url(node, at)))

const loadThrough = (through: readonly Daemon[]) => ({
  urls: urlsOf(through),
  periodMs: 25,
  keepAliveClients: 12,
})

/** Runs `change` under load through `through`; not one request may fail. */
async function underLoad(
  through: readonly Daemon[],
  change: (load: OpenLoopLoad) => Promise<void>,
): Promise<void> {
  const load = new OpenLoopLoad(loadThrough(through))
  const echoes = new WebSocketEchoClients(urlsOf(through))
  const uploads = new UploadClient(urlsOf(through))
  const startedMs = performance.now()
  try {
    await sleep(500)
    await change(load)
    await sleep(500)
  } finally {
    await Promise.all([load.end(), echoes.end(), uploads.end()])
  }
  const seconds = sinceMs(startedMs) / 1000
  assert.ok(load.results.length > 10 * seconds, `only ${load.results.length} requests were made`)
  assert.deepEqual(load.failed.slice(0, 10), [], `${load.failed.length} requests failed`)
  assert.deepEqual(load.closedConnections, [], 'keep-alive connections were closed without notice')
  assert.deepEqual(uploads.failed, [], 'uploads failed')
  assert.deepEqual(echoes.failed, [], 'WebSockets failed')
  assert.ok(uploads.done > 0 && echoes.done > 0, 'no upload or no echo was tried')
  totals.requests += load.results.length
  totals.uploads += uploads.done
  totals.echoes += echoes.done
  totals.goingAwayCloses += echoes.goingAwayCloses
}

/** A request whose body takes two seconds; resolves with the status, or rejects. */
async function upload(to: Daemon): Promise<number> {
  const options = { agent: false, method: 'POST', headers: { 'Content-Length': 20 } }
  const sending = request(url(to), options)
  const responded = once(sending, 'response')
  for (let sent = 0; sent < 20; sent++) {
    sending.write('x')
    await sleep(100)
  }
  sending.end()
  const [response] = (await responded) as [{ statusCode: number; resume(): void }]
  response.resume()
  return response.statusCode
}

/** Starts a daemon, and waits until it has replaced the route table of its ingress. */
async function restartDaemon(node: Daemon): Promise<void> {
  node.start()
  await waitUntilUp(node)
  await sleep(3000)
}

async function withClient<T>(action: (client: MeshClient) => Promise<T>): Promise<T> {
  using client = new MeshClient({ kind: 'unix', path: nodes[1].socketPath })
  return await action(client)
}

const idOf = (node: string): Promise<string> =>
  withClient(async (client) => (await client.call('GET /nodes/{}', node)).ID)

const tasksOf = (service: string): Promise<readonly ApiTask[]> =>
  withClient((client) => client.call('GET /tasks', { query: { filters: { service: [service] } } }))

/** Returns the running tasks of a service, including those that are about to stop. */
const runningTasksOf = async (service: string): Promise<readonly ApiTask[]> =>
  (await tasksOf(service)).filter((task) => task.Status.State === 'running')

/** Waits until exactly `count` tasks of `web` run, and none of them is about to stop. */
const waitForWeb = (count: number): Promise<void> =>
  waitFor(`exactly ${count} tasks of web run`, async () => {
    const tasks = await runningTasksOf('web')
    return tasks.length === count && tasks.every((task) => task.DesiredState === 'running')
  })
