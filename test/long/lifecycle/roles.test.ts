import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { DaemonCluster, joinLine, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { get } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'

/** Maps each hostname to its manager status in `node ls`, which is empty for a worker. */
async function managers(daemon: Daemon): Promise<Record<string, string>> {
  const out = await ok(daemon, 'node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')
  return Object.fromEntries(out.split('\n').map((line) => line.split(' ') as [string, string]))
}

const isManager = async (daemon: Daemon): Promise<boolean> =>
  (await ok(daemon, 'info', '--format', '{{.Swarm.ControlAvailable}}')) === 'true'

const tasksOf = async (daemon: Daemon): Promise<string> =>
  ok(daemon, 'service', 'ps', 'web', '-f', 'desired-state=running', '--format', '{{.ID}} {{.Node}}')

/** Sends requests to each node's published port until disposed, and counts the results. */
class Traffic implements AsyncDisposable {
  readonly failures: string[] = []
  successes = 0
  #isDone = false
  readonly #loops: Promise<void>[]

  constructor(addresses: readonly string[]) {
    this.#loops = addresses.map((address) => this.#runClient(address))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isDone = true
    await Promise.all(this.#loops)
  }

  async #runClient(address: string): Promise<void> {
    while (!this.#isDone) {
      try {
        const { status } = await get(`http://${address}:8080/`)
        if (status === 200) this.successes++
        else this.failures.push(`${address}: ${status}`)
      } catch (error) {
        this.failures.push(`${address}: ${String(error)}`)
      }
      await new Promise((resolve) => setTimeout(resolve, 30))
    }
  }
}

// Each test starts from the roles that the one before it left.
const cluster = new DaemonCluster()
let n1: Daemon
let n2: Daemon
let n3: Daemon

before(async () => {
  ;[n1, n2, n3] = await cluster.startNodes('manager', 'worker', 'worker')
  await ok(n1, ...'service create --name web --replicas 3 -p 8080:80 meshd/whoami'.split(' '))
})

after(() => cluster[Symbol.asyncDispose]())

test('nodes change their roles under traffic, and keep their tasks', async () => {
  const tasks = await tasksOf(n1)
  await using traffic = new Traffic([n1, n2, n3].map(({ address }) => address))

  assert.match(await ok(n1, 'node', 'promote', 'n2', 'n3'), /n2 promoted to a manager/)
  for (const node of [n2, n3]) {
    await waitFor(`${node.options.name} is a manager`, () => isManager(node))
  }
  // A pause of the leader causes an election, so any of the three may lead.
  await waitFor('there is one leader and two reachable managers', async () => {
    return (
      Object.values(await managers(n2))
        .toSorted()
        .join() === 'Leader,Reachable,Reachable'
    )
  })

  const refused = await n1.meshctl('node', 'rm', '-f', 'n2')
  assert.equal(refused.code, 4)
  assert.match(refused.stderr, /node demote n2/)

  assert.match(await ok(n1, 'node', 'demote', 'n1'), /n1 demoted/)
  await waitFor('n1 became a worker', async () => !(await isManager(n1)))
  await waitFor('another node is the leader', async () => {
    const { n1: first, ...others } = await managers(n2)
    return first === '' && Object.values(others).includes('Leader')
  })
  await ok(n2, 'node', 'update', '--label-add', 'zone=a', 'n1')
  assert.equal(await ok(n2, 'node', 'inspect', 'n1', '--format', '{{.Spec.Labels.zone}}'), 'a')

  await ok(n2, 'node', 'demote', 'n3')
  await waitFor('n3 is a worker', async () => !(await isManager(n3)))
  const last = await n2.meshctl('node', 'demote', 'n2')
  assert.equal(last.code, 4, last.stderr)
  assert.match(last.stderr, /last manager/)
  await ok(n2, 'node', 'promote', 'n1')
  await waitFor('it is a manager again', () => isManager(n1))
  await traffic[Symbol.asyncDispose]()
  assert.deepEqual(traffic.failures, [])
  assert.ok(traffic.successes > 100)
  assert.equal(await tasksOf(n1), tasks, 'no task was touched')
})

test('a manager leaves only with --force, and the others keep their quorum', async () => {
  await ok(n1, 'node', 'promote', 'n3')
  await waitFor('n3 is a manager', () => isManager(n3))
  await waitFor('all three are managers', async () =>
    Object.values(await managers(n1)).every((status) => status !== ''),
  )
  const refused = await n1.meshctl('swarm', 'leave')
  assert.equal(refused.code, 5)
  assert.match(refused.stderr, /needs 2 of the 2 remaining managers \(reachable: \w+, \w+\)/)
  await ok(n1, 'swarm', 'leave', '--force')
  await waitFor('another node is the leader', async () => {
    const { n1: former, ...others } = await managers(n2)
    return former === '' && Object.values(others).includes('Leader')
  })
  await ok(n3, 'node', 'update', '--availability', 'drain', 'n2')
  await waitFor('it can be removed', async () => {
    const { code } = await n2.meshctl('node', 'rm', 'n1')
    return code === 0
  })
  // One of two live managers can be demoted, because both vote on the change.
  await ok(n2, 'node', 'demote', 'n3')
  await waitFor('one manager is left', async () => !(await isManager(n3)))
  await ok(n2, 'node', 'update', '--availability', 'active', 'n2')
})

test('nodes can leave, rejoin and be removed, and their tasks are rescheduled', async () => {
  const line = await joinLine(n2, 'worker')
  const isReady = async (): Promise<boolean> =>
    (await ok(n2, 'node', 'ls', '--format', '{{.Hostname}} {{.Status}}')).includes('n1 Ready')
  const [token = '', address = ''] = line.split('@')
  await ok(n1, 'swarm', 'join', '--token', token, address)
  await waitFor('the former manager is back as a worker', isReady)

  const early = await n2.meshctl('node', 'rm', 'n1')
  assert.equal(early.code, 4)
  assert.match(early.stderr, /not down/)
  await ok(n1, 'swarm', 'leave')
  await n1.stop()
  assert.equal(n1.exitCode, 0, n1.log().slice(-1000))
  const identity = join(n1.options.dir, 'data/identity.json')
  assert.equal(existsSync(identity), false, 'the identity file is removed')
  const stateOf = (name: string) => ok(n2, 'node', 'inspect', name, '--format', '{{.Status.State}}')
  await waitFor('it is down', async () => (await stateOf('n1')) === 'down')
  await ok(n2, 'node', 'rm', 'n1')
  n1.start(line)
  await waitFor('it is back as a new node', isReady)

  await waitFor('n3 runs a task', async () => (await tasksOf(n2)).includes(' n3'))
  await ok(n2, 'node', 'rm', '--force', 'n3')
  await waitFor('the removed node has exited', () => !n3.isRunning)
  assert.equal(n3.exitCode, 1)
  assert.match(n3.log(), /error: this node was removed from its cluster/)
  await waitFor('its task runs elsewhere', async () => {
    const lines = (await tasksOf(n2)).split('\n')
    return lines.length === 3 && lines.every((task) => !task.endsWith('n3'))
  })
  const state = await n3.meshctl('info')
  assert.equal(state.code, 5, 'the socket of a removed node is closed')
})
