import assert from 'node:assert/strict'
import { Agent, request } from 'node:http'
import { test, type TestContext } from 'node:test'
import { DaemonCluster, sleep, type Daemon } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'

const services = 2000
const labelBytes = 10_000
const concurrency = 8
const listers = 4
const listMs = 8000

// One thread runs Raft, the API and SWIM, so large work must not delay heartbeats and probe
// replies. The test fails on any election or any member declared dead. Refuted suspicions are only
// reported, because other load on a busy machine is enough to cause one.
test('large requests, snapshots and lists cause no election and no false failure', async (context) => {
  await using cluster = new DaemonCluster('127.0.46', { flags: ['--log-level', 'debug'] })
  const managers = [...(await cluster.startManagers(3))]
  await waitFor(
    'three are alive',
    async () => (await readGauges(managers)).every(seesThreeAlive),
    20_000,
  )
  // Start-up may cause elections on a busy machine. After this pause none is allowed.
  await sleep(3000)
  const [first] = await readGauges(managers)
  assert.ok(first !== undefined)
  const startedMs = Date.now()
  const assertStable = async (phase: string): Promise<void> => {
    const now = await readGauges(cluster.daemons)
    reportDelays(context, phase, now)
    const terms = now.map(({ term }) => term)
    assert.deepEqual(new Set(terms), new Set([first.term]), `${phase}: an election`)
    const suspicions = managers.flatMap((daemon) => readSuspicions(daemon, startedMs))
    const dead = suspicions.filter(({ state }) => state === 'dead')
    assert.deepEqual(dead, [], `${phase}: a member was declared dead`)
    context.diagnostic(`${phase}: ${suspicions.length} suspicions since the start`)
  }
  await sleep(2000)
  await assertStable('idle')

  const leader = await leaderOf(managers)
  const body = spec('huge', 10 * 1024 * 1024 - 1000)
  for (let round = 0; round < 5; round++) {
    const { status, text } = await call(leader, 'POST', '/services/create', body)
    assert.equal(status, 400, text)
  }
  await assertStable('bodies of 10 MB')

  await createServices(leader)
  await assertStable(`${services} services of ${labelBytes} bytes`)

  await cluster.startNode('manager', { flags: ['--log-level', 'debug'] })
  await waitFor(
    'the fourth manager has caught up',
    async () => {
      const [oldest, newest] = await readGauges([leader, cluster.daemons.at(-1) ?? leader])
      return newest !== undefined && oldest !== undefined && newest.applied >= oldest.applied
    },
    30_000,
  )
  await assertStable('a snapshot of 20 MB')

  const deadlineMs = performance.now() + listMs
  const lists = Array.from({ length: listers }, async () => {
    let count = 0
    while (performance.now() < deadlineMs) {
      const { status, text } = await call(leader, 'GET', '/services')
      assert.equal(status, 200)
      assert.equal((JSON.parse(text) as unknown[]).length, services)
      count++
    }
    return count
  })
  const listed = (await Promise.all(lists)).reduce((sum, count) => sum + count, 0)
  context.diagnostic(`${listed} lists of ${services} services in ${listMs} ms`)
  await assertStable('lists')
})

async function createServices(leader: Daemon): Promise<void> {
  let next = 0
  const createNext = async (): Promise<void> => {
    for (let number = next++; number < services; number = next++) {
      const created = await call(leader, 'POST', '/services/create', spec(`s${number}`, labelBytes))
      assert.equal(created.status, 201, created.text)
    }
  }
  await Promise.all(Array.from({ length: concurrency }, createNext))
}

const spec = (name: string, bytes: number): string =>
  JSON.stringify({
    Name: name,
    Labels: { filler: 'x'.repeat(bytes) },
    TaskTemplate: { ContainerSpec: { Image: 'meshd/whoami' } },
    Mode: { Replicated: { Replicas: 0 } },
  })

interface Gauges {
  readonly delayMs: number
  readonly term: number
  readonly applied: number
  readonly isLeader: boolean
  readonly alive: number
}

const seesThreeAlive = ({ alive }: Gauges): boolean => alive === 3

function readGauges(daemons: readonly Daemon[]): Promise<Gauges[]> {
  return Promise.all(
    daemons.map(async (daemon) => {
      const { text } = await call(daemon, 'GET', '/metrics')
      const value = (name: string): number =>
        Number(new RegExp(`^meshd_${name} (.*)$`, 'm').exec(text)?.[1])
      return {
        delayMs: 1000 * value('event_loop_delay_seconds'),
        term: value('raft_term'),
        applied: value('raft_applied_index'),
        isLeader: value('raft_is_leader') === 1,
        alive: value('members_alive'),
      }
    }),
  )
}

async function leaderOf(managers: readonly Daemon[]): Promise<Daemon> {
  const at = (await readGauges(managers)).findIndex(({ isLeader }) => isLeader)
  const leader = managers[at]
  assert.ok(leader !== undefined, 'there is a leader')
  return leader
}

function reportDelays(context: TestContext, phase: string, now: readonly Gauges[]): void {
  const delays = now.map(({ delayMs }) => Math.round(delayMs)).join(', ')
  context.diagnostic(`${phase}: event loops were late by up to ${delays} ms within a minute`)
}

interface MemberLogLine {
  readonly time: number
  readonly name: string
  readonly state: string
  readonly msg: string
}

/** Returns the daemon's log lines about members that became suspect or dead after `sinceMs`. */
const readSuspicions = (daemon: Daemon, sinceMs: number): MemberLogLine[] =>
  daemon
    .log()
    .split('\n')
    .filter((line) => line.includes('member changed'))
    .map((line) => JSON.parse(line) as MemberLogLine)
    .filter(({ time, state }) => time >= sinceMs && (state === 'suspect' || state === 'dead'))

const agent = new Agent({ keepAlive: true, maxSockets: 64 })
// The pooled connections of a test that failed must not keep its process alive.
agent.on('free', (socket) => socket.unref())

function call(
  { socketPath }: Daemon,
  method: string,
  path: string,
  body = '',
): Promise<{ readonly status: number; readonly text: string }> {
  return new Promise((resolve, reject) => {
    const headers = { 'content-type': 'application/json', 'content-length': body.length }
    const outgoing = request({ socketPath, agent, method, path, headers }, (response) => {
      const chunks: Buffer[] = []
      response.on('data', (chunk: Buffer) => chunks.push(chunk))
      response.once('error', reject)
      response.once('end', () => {
        resolve({ status: response.statusCode ?? 0, text: Buffer.concat(chunks).toString('utf8') })
      })
    })
    outgoing.once('error', reject)
    outgoing.end(body)
  })
}
