import assert from 'node:assert/strict'
import { nodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { silentLog } from '#mesh/base/log.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import type { StoredObject } from '#mesh/catalog/types.ts'
import { discoveryDefaults } from '#mesh/discovery/limits.ts'
import type { PublishRefusal } from '#mesh/discovery/types.ts'
import { Agent, type AgentDeps } from '#node/agent/agent.ts'
import type { Task } from '#model/docker.ts'
import type { NodeRecord, TaskRecord } from '#model/observed.ts'
import { createVolume, updateVolume, volumeById, type Volume } from '#model/volumes/volume.ts'
import { VolumeKeeper } from '#node/volumes/volume-keeper.ts'
import { decodeNodeRecord, decodeTaskRecord } from '#wire/records.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeEngine } from '#test/support/fakes/fake-engine.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { toJson } from '#model/catalog-object.ts'

/** An `Agent` on a fake engine and a fake clock. It records what the agent publishes and drains. */
export class AgentFixture {
  readonly clock = new FakeClock()
  readonly engine: FakeEngine
  readonly agent: Agent
  readonly states: string[] = []
  readonly records = new Map<string, Json>()
  isAccepting = true
  /** Whether the tasks come from a manager, and not from the catalog on disk. */
  isCatalogCurrent = true
  readonly probes: string[] = []
  maxRecords = Infinity
  /** Ids of the containers whose process has ended. */
  readonly exited = new Set<string>()
  readonly drains: { taskId: string; deadlineMs: number; resolve: () => void }[] = []
  readonly #tasks = new Map<string, StoredObject>()
  #catalog = Catalog.empty

  constructor(engine: FakeEngine = new FakeEngine(), deps: Partial<AgentDeps> = {}) {
    this.engine = engine
    this.agent = new Agent(
      {
        cluster: 'k1',
        node: nodeId('n1'),
        hostname: 'host',
        apiAddress: '10.0.0.1:2377',
        version: productVersion,
        labels: {},
      },
      {
        probeWithRequest: () => assert.fail('the task must get no request'),
        ...deps,
        engine,
        volumes: new VolumeKeeper({
          node: nodeId('n1'),
          volumes: engine.disk,
          catalog: () => this.#catalog,
          publish: (key, value) => this.#publish(key, value),
          clock: this.clock,
          log: silentLog,
        }),
        clock: this.clock,
        log: silentLog,
        publish: (key, value) => this.#publish(key, value),
        drain: (taskId, deadlineMs) =>
          new Promise((resolve) => this.drains.push({ taskId, deadlineMs, resolve })),
        findProcess: (_pid, id) =>
          Promise.resolve({
            hasExited: () => this.exited.has(id),
          }),
        probe: (address) => {
          this.probes.push(address)
          return Promise.resolve(this.isAccepting)
        },
      },
    )
  }

  async start(): Promise<void> {
    await this.agent.start()
    await this.flush()
  }

  flush(): Promise<void> {
    return this.clock.run(1)
  }

  async assign(id: string, fields: Partial<Task> = {}): Promise<void> {
    const body: Task = {
      ServiceID: 's1',
      Slot: 1,
      NodeID: 'n1',
      Spec: { ContainerSpec: { Image: 'nginx', StopGracePeriod: 3e9 } },
      Status: { Timestamp: '2026-11-24T00:00:00Z', State: 'assigned' },
      DesiredState: 'running',
      ServiceName: 'web',
      SpecVersion: { Index: 1 },
      Generation: 5,
      IngressPorts: [{ Protocol: 'tcp', PublishedPort: 8080, TargetPort: 80, Count: 1 }],
      ...fields,
    }
    const json = toJson(body)
    const times = { createdAtMs: 0, updatedAtMs: 0 }
    this.#tasks.set(id, { kind: 'task', id, claims: [], body: json, version: 1, ...times })
    await this.update()
  }

  async setVolume(id: string, body: Volume): Promise<void> {
    const existing = volumeById(this.#catalog, id)
    const changes = [existing ? updateVolume(existing, body) : createVolume(id, body)]
    const index = this.#catalog.index + 1
    const transaction = { request: String(index), atMs: 0, changes }
    this.#catalog = applyTransaction(this.#catalog, transaction, index).catalog
    await this.update()
  }

  async withdraw(id: string): Promise<void> {
    this.#tasks.delete(id)
    await this.update()
  }

  async update(): Promise<void> {
    this.agent[this.isCatalogCurrent ? 'update' : 'resume']([...this.#tasks.values()])
    await this.flush()
  }

  task(id: string): TaskRecord | null {
    const value = this.records.get(`task/${id}`)
    return value === undefined ? null : decodeTaskRecord(value)
  }

  node(): NodeRecord | null {
    const value = this.records.get('node/status')
    return value === undefined ? null : decodeNodeRecord(value)
  }

  #publish(key: string, value: Json | null): PublishRefusal | null {
    if (JSON.stringify(value).length > discoveryDefaults.maxValueBytes) return 'value-too-long'
    const isNew = value !== null && !this.records.has(key)
    if (isNew && this.records.size >= this.maxRecords) return 'full'
    if (value === null) this.records.delete(key)
    else this.records.set(key, value)
    if (!key.startsWith('task/')) return null
    const record = value === null ? null : decodeTaskRecord(value)
    assert.ok(value === null || record !== null, 'peers would reject this record')
    this.states.push(record === null ? 'none' : record.state)
    return null
  }
}

/** Starts an agent that has no tasks. */
export async function startAgent(engine?: FakeEngine): Promise<AgentFixture> {
  const fixture = new AgentFixture(engine)
  await fixture.start()
  return fixture
}
