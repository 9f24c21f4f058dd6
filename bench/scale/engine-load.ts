// Loads one manager with services through the Engine API, which meshd and Swarm both serve.
import { Agent, request } from 'node:http'
import { text } from 'node:stream/consumers'
import type { ApiTask } from '#model/responses/objects.ts'
import { sleep } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { cpuSeconds, residentBytes } from '#test/support/load/process-cost.ts'

const replicas = 10
const writers = 8
const furtherServices = 20
const furtherPauseMs = 500
const pingPauseMs = 50
const timeoutMs = 300_000

/** A manager's API socket, and the process that serves it. */
export interface ManagerUnderLoad {
  readonly socketPath: string
  readonly pid: number
}

/** What the load cost the manager's process. */
export interface LoadCost {
  readonly loadCpuSeconds: number
  readonly oneMoreCpuMs: number
  readonly slowestPingMs: number
  readonly residentMiB: number
}

/**
 * Creates `services` services of ten replicas that fit no node, and then some more, one at a time.
 *
 * @throws Error if a request fails, or if the manager does not create every task.
 */
export async function loadManager(manager: ManagerUnderLoad, services: number): Promise<LoadCost> {
  using client = new LoadClient(manager.socketPath)
  const { pid } = manager
  const startSeconds = cpuSeconds(pid)
  const done = new AbortController()
  const loading = createAll(client, services)
    .then(() => waitUntilIdle(pid))
    .finally(() => done.abort())
  const [slowestPingMs] = await Promise.all([slowestPing(client, done.signal), loading])
  const loadCpuSeconds = cpuSeconds(pid) - startSeconds

  const { length } = await client.tasks({})
  if (length !== services * replicas) throw new Error(`only ${length} tasks were created`)
  await waitUntilIdle(pid)
  const beforeSeconds = cpuSeconds(pid)
  for (let at = 0; at < furtherServices; at++) {
    await client.create(`one${at}`, 1)
    await sleep(furtherPauseMs)
  }
  const oneMoreCpuMs = ((cpuSeconds(pid) - beforeSeconds) * 1000) / furtherServices
  return { loadCpuSeconds, oneMoreCpuMs, slowestPingMs, residentMiB: residentBytes(pid) / 2 ** 20 }
}

async function createAll(client: LoadClient, services: number): Promise<void> {
  const ids: string[] = []
  let next = 0
  const write = async (): Promise<void> => {
    while (next < services) ids.push(await client.create(`s${next++}`, replicas))
  }
  await Promise.all(Array.from({ length: writers }, write))
  for (const id of ids.slice(-writers)) {
    await waitFor(
      'the last tasks are pending',
      async () => {
        const tasks = await client.tasks({ service: [id] })
        return tasks.filter(({ Status }) => Status.State === 'pending').length === replicas
      },
      timeoutMs,
    )
  }
}

async function slowestPing(client: LoadClient, signal: AbortSignal): Promise<number> {
  let slowestMs = 0
  while (!signal.aborted) {
    const startMs = performance.now()
    await client.call('GET', '/_ping')
    slowestMs = Math.max(slowestMs, performance.now() - startMs)
    await sleep(pingPauseMs)
  }
  return slowestMs
}

/** Waits for a second in which the process uses less than a tenth of a core. */
const waitUntilIdle = (pid: number): Promise<void> =>
  waitFor(
    'the manager is idle',
    async () => {
      const before = cpuSeconds(pid)
      await sleep(1000)
      return cpuSeconds(pid) - before < 0.1
    },
    timeoutMs,
  )

/** Keeps one connection for each writer, and one for pings. */
class LoadClient implements Disposable {
  readonly #agent = new Agent({ keepAlive: true, maxSockets: writers + 1 })
  readonly #socketPath: string

  constructor(socketPath: string) {
    this.#socketPath = socketPath
  }

  /** Returns the id of the service. */
  async create(Name: string, Replicas: number): Promise<string> {
    const TaskTemplate = {
      ContainerSpec: { Image: 'none/none:1', Env: [`A=${Name}`] },
      Placement: { Constraints: ['node.labels.none==1'] },
    }
    const spec = { Name, Mode: { Replicated: { Replicas } }, TaskTemplate }
    return (JSON.parse(await this.call('POST', '/services/create', spec)) as { ID: string }).ID
  }

  async tasks(filters: object): Promise<ApiTask[]> {
    const query = encodeURIComponent(JSON.stringify(filters))
    return JSON.parse(await this.call('GET', `/tasks?filters=${query}`)) as ApiTask[]
  }

  call(method: string, path: string, body?: object): Promise<string> {
    const target = { socketPath: this.#socketPath, agent: this.#agent, path: `/v1.41${path}` }
    const headers = { 'content-type': 'application/json' }
    return new Promise((resolve, reject) => {
      request({ ...target, method, headers }, (response) => {
        text(response).then((reply) => {
          if ((response.statusCode ?? 0) < 300) resolve(reply)
          else reject(new Error(`${method} ${path}: ${reply}`))
        }, reject)
      })
        .once('error', reject)
        .end(body && JSON.stringify(body))
    })
  }

  [Symbol.dispose](): void {
    this.#agent.destroy()
  }
}
