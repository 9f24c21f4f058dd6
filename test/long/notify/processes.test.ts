// Notifications of three real managers, in real time, to a webhook and to a real ntfy.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { after, before, test } from 'node:test'
import { condaProgram } from '#test/support/conda-program.ts'
import { DaemonCluster, waitUntilUp, type Daemon } from '#test/support/daemon.ts'
import { findLeaks, saveBundle } from '#test/support/doctor.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { lines, ok } from '#test/support/meshctl.ts'
import { startWebhook } from '#test/support/notify/webhook.ts'

const alertTimeoutMs = 240_000

const cluster = new DaemonCluster()
const scope = new DisposableStack()
const webhook = scope.use(await startWebhook())
let nodes: [Daemon, Daemon, Daemon]
let topic: string

before(async () => {
  const program = await condaProgram('ntfy')
  nodes = await cluster.startNodes('manager', 'manager', 'manager')
  const address = `${nodes[0].address}:18586`
  const ntfy = spawn(program, ['serve', '--listen-http', address], { stdio: 'ignore' })
  scope.defer(() => void ntfy.kill())
  topic = `http://${address}/MARKER`
  await eventually(published)
  await ok(nodes[0], 'notify', 'add', webhook.url)
  await ok(nodes[0], 'notify', 'add', '--type', 'ntfy', topic)
  await ok(nodes[0], 'notify', 'add', '--name', 'dead', 'http://127.0.0.1:1/MARKER')
})

after(async () => {
  scope.dispose()
  await cluster[Symbol.asyncDispose]()
})

async function published(): Promise<{ title: string; message: string; priority?: number }[]> {
  const text = await (await fetch(`${topic}/json?poll=1`)).text()
  return JSON.parse(`[${text.trim().split('\n').join(',')}]`) as ReturnType<typeof published>
}

async function findLeader(): Promise<Daemon> {
  const format = '{{.Hostname}} {{.ManagerStatus}}'
  const rows = await lines(
    nodes.find((it) => it.isRunning) as Daemon,
    'node',
    'ls',
    '--format',
    format,
  )
  return nodes.find(({ options }) => rows.includes(`${options.name} Leader`)) ?? assert.fail()
}

const summaries = (): string[] =>
  webhook.events().map(({ status, kind, subject }) => `${status} ${kind} ${subject}`)

const waitForEvent = (summary: string): Promise<void> =>
  waitFor(summary, () => summaries().includes(summary), alertTimeoutMs)

test('routine work sends nothing, and a rollback is sent twice if the leader is killed during the send', async () => {
  const [first] = nodes
  const flags = ['--replicas', '2', '--update-failure-action', 'rollback', '--update-monitor', '3s']
  await ok(first, 'service', 'create', '--name', 'web', ...flags, 'none', 'sleep', '3600')
  await ok(first, 'service', 'update', '--force', 'web')
  await ok(first, 'node', 'update', '--availability', 'drain', 'n2')
  await ok(first, 'node', 'update', '--availability', 'active', 'n2')
  const restarted = await eventually(findLeader)
  await restarted.stop()
  restarted.start()
  await waitUntilUp(restarted)

  const leader = await eventually(findLeader)
  webhook.status = null
  await ok(leader, 'service', 'update', '--detach', '--args', 'false', 'web')
  await waitForEvent('firing update-failed web')
  await leader.killNode()
  webhook.status = 200
  const { name } = leader.options
  await waitForEvent(`firing node-down ${name}`)
  const rollback = 'firing update-failed web'
  assert.deepEqual(summaries(), [rollback, rollback, `firing node-down ${name}`])
  assert.equal(new Set(webhook.events().map(({ id }) => id)).size, 2)

  await eventually(async () => {
    const last = (await published()).at(-1)
    assert.partialDeepStrictEqual(last, { title: `Node ${name} is down`, priority: 4 })
    assert.match(last?.message ?? '', new RegExp(`\\[${webhook.events().at(-1)?.id}\\]`))
  })
})

test('the dead receiver shows in the doctor, and no URL in a debug bundle', async () => {
  const leader = await eventually(findLeader)
  assert.match((await leader.meshctl('doctor')).stdout, /receiver dead .*ECONNREFUSED/)
  assert.deepEqual(findLeaks((await saveBundle(leader)).files, ['MARKER', 'whsec_']), [])
})

test('the last manager reports the loss of its quorum, and everything is resolved', async () => {
  const [survivor, victim] = nodes.filter(({ isRunning }) => isRunning) as [Daemon, Daemon]
  const absent = nodes.find(({ isRunning }) => !isRunning) as Daemon
  const earlier = summaries().length
  await victim.killNode()
  const quorum = `no-quorum ${survivor.options.name}`
  await waitForEvent(`firing ${quorum}`)
  await ok(survivor, 'notify', 'test', 'ntfy')

  for (const node of [victim, absent]) node.start()
  for (const node of [victim, absent]) await waitUntilUp(node)
  await eventually(() => ok(survivor, 'service', 'update', '--detach', '--force', 'web'))
  const resolved = [`node-down ${absent.options.name}`, quorum, 'update-failed web']
  for (const summary of resolved) await waitForEvent(`resolved ${summary}`)
  assert.equal(summaries().length, earlier + 1 + resolved.length, summaries().join('\n'))
  assert.equal(await ok(survivor, 'notify', 'ls', '--alerts', '-q'), '')
  for (const node of nodes) assert.doesNotMatch(node.log(), /MARKER|whsec_/)
})
