import assert from 'node:assert/strict'
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { after, before, test } from 'node:test'
import { DaemonCluster, waitUntilUp, joinLine, sleep, type Daemon } from '../support/daemon.ts'
import { eventually, waitFor } from '../support/eventually.ts'
import { get } from '../support/http.ts'
import { lines, ok, runningTasks } from '../support/meshctl.ts'
import { assertSigned, startWebhook } from '../support/notify/webhook.ts'

const port = 18080
const url = (daemon: Daemon): string => `http://${daemon.address}:${port}/`

// The tests share one cluster, and each restores it. `npm run bench` measures recovery times.
const cluster = new DaemonCluster()
const replicas = 4
let nodes: [Daemon, Daemon, Daemon]

before(async () => {
  nodes = await cluster.startNodes('manager', 'manager', 'manager')
  await ok(
    nodes[0],
    ...[
      'service',
      'create',
      '--update-monitor=1s',
      '--name',
      'web',
      '--replicas',
      String(replicas),
    ],
    ...['--restart-delay', '100ms', '--publish', `${port}:80`, 'meshd/whoami'],
  )
})

after(() => cluster[Symbol.asyncDispose]())

const findLeader = (): Promise<Daemon> => eventually(currentLeader)

async function currentLeader(): Promise<Daemon> {
  const rows = await lines(nodes[0], 'node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')
  const name = rows.find((row) => row.endsWith(' Leader'))?.split(' ')[0]
  const leader = nodes.find((node) => node.options.name === name)
  assert.ok(leader !== undefined, `no leader among ${rows.join(', ')}`)
  return leader
}

/** Ids of the running tasks of `web`, each with the name of its node. */
async function tasksByNode(manager: Daemon): Promise<Map<string, string>> {
  const flags = ['--no-trunc', '--filter', 'desired-state=running']
  const format = ['--format', '{{.ID}} {{.Node}} {{.CurrentState}}']
  const rows = await lines(manager, 'service', 'ps', 'web', ...flags, ...format)
  const running = rows.filter((row) => row.includes('Running'))
  return new Map(running.map((row) => row.split(' ', 2) as [string, string]))
}

/** Sends `count` requests to `through` in turn, one every 20 ms, and returns the errors. */
async function failuresOf(through: readonly Daemon[], count: number): Promise<string[]> {
  const results: Promise<string[]>[] = []
  for (let sent = 0; sent < count; sent++) {
    const response = get(url(through[sent % through.length] as Daemon))
    results.push(
      response.then(
        ({ status }) => (status === 200 ? [] : [`status ${status}`]),
        (error: unknown) => [String(error)],
      ),
    )
    await sleep(20)
  }
  return (await Promise.all(results)).flat()
}

/** The `process` runtime puts the id of a task in its environment, and in that of a helper shell. */
function pidOf(task: string): number {
  const pid = readdirSync('/proc').find((name) => {
    try {
      if (!readlinkSync(`/proc/${name}/exe`).endsWith('/node')) return false
      return readFileSync(`/proc/${name}/environ`, 'utf8').split('\0').includes(`MESH_TASK=${task}`)
    } catch {
      return false
    }
  })
  assert.ok(pid !== undefined, `no process runs task ${task}`)
  return Number(pid)
}

test('a task whose process is killed fails and is replaced', async () => {
  const [manager] = nodes
  const { task = '' } = (await get(url(manager))).fields
  assert.ok((await tasksByNode(manager)).has(task))
  process.kill(pidOf(task), 'SIGKILL')
  await waitFor('another task runs in its place', async () => {
    const tasks = await tasksByNode(manager)
    return tasks.size === replicas && !tasks.has(task)
  })
  const format = ['--no-trunc', '--format', '{{.ID}} {{.CurrentState}}']
  assert.match(await ok(manager, 'service', 'ps', 'web', ...format), new RegExp(`${task} Failed`))
})

test('a failed job is reported to a receiver, whose URL is in no log', async () => {
  using webhook = await startWebhook()
  const added = await ok(nodes[1], 'notify', 'add', '--name', 'hook', webhook.url)
  const flags = ['--detach', '--mode', 'replicated-job', '--restart-condition', 'none']
  await ok(nodes[1], 'service', 'create', '--name', 'report', ...flags, 'none', 'false')
  await waitFor('the event has arrived', () => webhook.events().length > 0)
  assert.partialDeepStrictEqual(webhook.events(), [{ kind: 'job-failed', subject: 'report' }])
  for (const request of webhook.requests) assertSigned(request, added)
  await waitFor('its delivery is stored', async () => {
    return (await ok(nodes[2], 'notify', 'ls', '--format', '{{.Status}} {{.Pending}}')) === 'ok 0'
  })
  await ok(nodes[1], 'notify', 'rm', 'hook')
  await ok(nodes[1], 'service', 'rm', 'report')
  for (const node of nodes) assert.doesNotMatch(node.log(), /MARKER|whsec_/)
})

test('a second daemon on the same data directory is rejected', async () => {
  const second = cluster.add({ dir: nodes[0].options.dir, flags: ['--port', '23770'] })
  second.start()
  await second.exited()
  assert.match(second.log(), /another meshd is already running on this data directory/)
  assert.equal(await runningTasks(nodes[0], 'web'), replicas)
})

const waitUntilDown = (manager: Daemon, { options }: Daemon): Promise<void> =>
  waitFor('the node is down', async () => {
    const format = ['--format', '{{.Status.State}}']
    return (await ok(manager, 'node', 'inspect', options.name, ...format)) === 'down'
  })

/** One TCP connection to the published port, for several requests. */
class KeptConnection implements Disposable {
  readonly #socket: Socket
  #received = ''

  constructor({ address }: Daemon) {
    this.#socket = connect(port, address).on('error', () => {})
    this.#socket.on('data', (chunk) => (this.#received += String(chunk)))
  }

  /** Returns the text of the response, or what there is of it when the connection ends. */
  async request(): Promise<string> {
    this.#received = ''
    this.#socket.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
    await waitFor('a response', () => this.#received.includes('slot') || this.#socket.destroyed)
    return this.#received
  }

  [Symbol.dispose](): void {
    this.#socket.destroy()
  }
}

test('a short outage of a node ends no connection and no task', async () => {
  const leader = await findLeader()
  const tasks = await tasksByNode(leader)
  const victim = nodes.findLast((node) => node !== leader) as Daemon
  const isOfVictim = (text: string): boolean =>
    [...tasks].some(([id, node]) => node === victim.options.name && text.includes(id))
  using connection = await eventually(async () => {
    const opened = new KeptConnection(leader)
    if (isOfVictim(await opened.request())) return opened
    opened[Symbol.dispose]()
    return assert.fail('the connection leads to another node')
  })

  process.kill(-victim.pid, 'SIGSTOP')
  try {
    await waitUntilDown(leader, victim)
    // Long enough for the tunnel to count as stalled and be replaced.
    await sleep(3000)
  } finally {
    process.kill(-victim.pid, 'SIGCONT')
  }
  assert.ok(isOfVictim(await connection.request()))
  // The balancer would never choose a task that alone has an open connection.
  connection[Symbol.dispose]()
  await waitFor('the node gets new connections again', async () =>
    isOfVictim((await get(url(leader))).fields['task'] ?? ''),
  )
  assert.deepEqual(await tasksByNode(leader), tasks)
})

test('a killed node leaves the routes, and its tasks run elsewhere', async () => {
  const leader = await findLeader()
  await ok(leader, 'service', 'update', '--detach', '--label-add', 'mesh.reschedule=2s', 'web')
  const victim = nodes.findLast((node) => node !== leader) as Daemon
  const others = nodes.filter((node) => node !== victim)
  assert.ok([...(await tasksByNode(leader)).values()].includes(victim.options.name))
  assert.deepEqual(await failuresOf(others, 50), [])

  await victim.killNode()
  await waitUntilDown(leader, victim)
  const whileRescheduling = failuresOf(others, 200)
  await waitFor('all tasks run on the other nodes', async () => {
    const names = [...(await tasksByNode(leader)).values()]
    return names.length === replicas && !names.includes(victim.options.name)
  })
  assert.deepEqual(await whileRescheduling, [])
  victim.start()
  await waitUntilUp(victim)
})

test('a killed leader is replaced, and no acknowledged write is lost', async () => {
  const leader = await findLeader()
  const follower = nodes.find((node) => node !== leader) as Daemon
  const acknowledged: string[] = []
  const create = async (name: string): Promise<boolean> => {
    const flags = ['--detach', '--name', name, '--replicas', '0']
    const { code } = await follower.meshctl('service', 'create', ...flags, 'meshd/whoami')
    if (code === 0) acknowledged.push(name)
    return code === 0
  }

  for (let number = 0; number < 5; number++) assert.ok(await create(`before${number}`))
  await leader.killNode()
  let attempt = 0
  await waitFor('a write is accepted', () => create(`after${attempt++}`))

  leader.start()
  await waitUntilUp(leader)
  for (const node of nodes) {
    await waitFor(`${node.options.name} has every acknowledged write`, async () => {
      const names = await lines(node, 'service', 'ls', '--format', '{{.Name}}')
      return acknowledged.every((name) => names.includes(name))
    })
  }
})

test('a cluster whose nodes are all killed at once recovers its state and its tasks', async () => {
  const [first] = nodes
  const state = async (): Promise<unknown> => ({
    nodes: (await lines(first, 'node', 'ls', '-q')).toSorted(),
    services: await lines(first, 'service', 'ls', '--format', '{{.Name}}'),
    token: await joinLine(first, 'manager'),
  })
  const stateBefore = await state()

  await Promise.all(nodes.map((node) => node.killNode()))
  for (const node of nodes) node.start()
  for (const node of nodes) await waitUntilUp(node)

  await waitFor('all tasks run again', async () => {
    return (await runningTasks(first, 'web')) === replicas
  })
  assert.deepEqual(await state(), stateBefore)
  for (const node of nodes) {
    await waitFor('the port responds', async () => (await get(url(node))).status === 200)
  }
})
