import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import type { ApiTask } from '#model/responses/objects.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { DaemonCluster, type Daemon } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { SwarmApi } from '../support/docker/swarm-api.ts'

const services = 200
const replicas = 3
const tasks = services * replicas
const concurrency = 8
/**
 * A duration that no other `sleep` on this machine uses, so that it identifies this test's tasks.
 */
const sleepSeconds = 86_448_000 + (process.pid % 1000)

const names = Array.from({ length: services }, (_, at) => `many-${at}`)

const specOf = (name: string, version: string): ServiceSpec => ({
  Name: name,
  TaskTemplate: {
    ContainerSpec: { Image: `sleep:${version}`, Args: ['sleep', String(sleepSeconds)] },
  },
  Mode: { Replicated: { Replicas: replicas } },
  UpdateConfig: { Parallelism: 1, Monitor: 1e9 },
})

test(`${services} services of ${replicas} tasks are created, updated and removed without leftovers`, async (context) => {
  await using cluster = new DaemonCluster()
  const managers = await cluster.startManagers(3)
  const [first] = managers
  assert.ok(first !== undefined)
  const api = new SwarmApi(first.socketPath)
  await waitFor(
    'three are ready',
    async () => {
      return (await api.nodes()).filter(({ Status }) => Status.State === 'ready').length === 3
    },
    20_000,
  )
  const [before] = await readGauges(managers)
  await reportUsage(context, 'at rest', managers)

  await timed(context, 'created', () =>
    forEachConcurrently(names, (name) => api.createService(specOf(name, '1'))),
  )
  await timed(context, 'all run', () => waitForVersion(api, '1'))
  assert.equal(taskPids().length, tasks, 'one process a task')
  const perNode = Map.groupBy(await allTasks(api), ({ NodeID }) => NodeID)
  assert.deepEqual(
    [...perNode.values()].map(({ length }) => length),
    [services, services, services],
  )
  await reportUsage(context, `${tasks} tasks`, managers)

  await timed(context, 'updated', () =>
    forEachConcurrently(names, async (name) =>
      api.updateService(await api.service(name), specOf(name, '2')),
    ),
  )
  await timed(context, 'all replaced', () => waitForVersion(api, '2'))
  await reportUsage(context, 'after an update of all', managers)

  await timed(context, 'removed', () =>
    forEachConcurrently(names, (name) => api.removeService(name)),
  )
  await timed(context, 'nothing is left', () =>
    waitFor('no process, no task and no record', async () => {
      const left = await readGauges(managers)
      const isClean = left.every(({ task_records: records }) => records === 0)
      return isClean && taskPids().length === 0 && (await allTasks(api)).length === 0
    }),
  )
  assert.deepEqual(JSON.parse(await api.call('GET', '/services')), [])
  await reportUsage(context, 'in the end', managers)
  const [after] = await readGauges(managers)
  assert.equal(after?.['raft_term'], before?.['raft_term'], 'an election took place')
})

/** Waits until the desired tasks are exactly those of this version, and all of them are running. */
const waitForVersion = (api: SwarmApi, version: string): Promise<void> =>
  waitFor(`${tasks} tasks of version ${version} run`, async () => {
    const desired = (await allTasks(api)).filter(({ DesiredState }) => DesiredState === 'running')
    return desired.length === tasks && desired.every((task) => isRunning(task, version))
  })

const isRunning = ({ Status, Spec }: ApiTask, version: string): boolean =>
  Status.State === 'running' && Spec.ContainerSpec.Image === `sleep:${version}`

const allTasks = async (api: SwarmApi): Promise<readonly ApiTask[]> =>
  JSON.parse(await api.call('GET', '/tasks')) as ApiTask[]

async function forEachConcurrently(
  items: readonly string[],
  act: (item: string) => Promise<void>,
): Promise<void> {
  let next = 0
  const runNext = async (): Promise<void> => {
    for (let item = items[next++]; item !== undefined; item = items[next++]) await act(item)
  }
  await Promise.all(Array.from({ length: concurrency }, runNext))
}

async function timed(context: TestContext, label: string, act: () => Promise<void>): Promise<void> {
  const startedMs = performance.now()
  await act()
  context.diagnostic(`${label}: ${((performance.now() - startedMs) / 1000).toFixed(1)} s`)
}

/** Returns the pids of this test's task processes, from /proc. */
const taskPids = (): string[] =>
  readdirSync('/proc').filter((pid) => {
    try {
      return /^\S*sleep\0/.test(commandOf(pid)) && commandOf(pid).includes(String(sleepSeconds))
    } catch {
      return false
    }
  })

const commandOf = (pid: string): string => readFileSync(`/proc/${pid}/cmdline`, 'latin1')

async function reportUsage(
  context: TestContext,
  label: string,
  nodes: readonly Daemon[],
): Promise<void> {
  const values = await readGauges(nodes)
  const delays = values.map(({ event_loop_delay_seconds: delay = 0 }) => Math.round(1000 * delay))
  const memory = nodes.map(({ pid }) => residentMb(pid))
  const cpu = nodes.map(({ pid }) => cpuSeconds(pid).toFixed(1))
  context.diagnostic(
    `${label}: ${memory.join(', ')} MB; late by up to ${delays.join(', ')} ms; ${cpu.join(', ')} CPU s`,
  )
}

const residentMb = (pid: number): number =>
  Math.round(Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024)

const cpuSeconds = (pid: number): number => {
  const [, , , ...fields] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ')
  return (Number(fields[10]) + Number(fields[11])) / 100
}

/** Scrapes each node's unlabelled metrics, by name without the `meshd_` prefix. */
const readGauges = (nodes: readonly Daemon[]): Promise<Partial<Record<string, number>>[]> =>
  Promise.all(
    nodes.map(async ({ socketPath }) => {
      const body = await get(socketPath, '/metrics')
      const lines = body.matchAll(/^meshd_(\w+) (\S+)$/gm)
      return Object.fromEntries([...lines].map(([, name, value]) => [name, Number(value)]))
    }),
  )

const get = (socketPath: string, path: string): Promise<string> =>
  new Promise((resolve, reject) => {
    const outgoing = request({ socketPath, path, agent: false }, (response) => {
      text(response).then(resolve, reject)
    })
    outgoing.once('error', reject)
    outgoing.end()
  })
