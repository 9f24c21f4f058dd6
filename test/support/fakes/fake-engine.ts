import type {
  ContainerEngine,
  ContainerHandle,
  ContainerRequest,
  ContainerState,
  EngineDescription,
} from '#node/containers/container-engine.ts'
import type { LogLine } from '#model/container-status.ts'
import { writtenSourcesOf } from '#model/volumes/mounts.ts'
import { engineFault } from '#node/containers/engine-fault.ts'
import { FakeVolumes } from './fake-volumes.ts'

interface FakeContainer {
  readonly request: ContainerRequest
  state: ContainerState
}

/**
 * An in-memory `ContainerEngine`. Tests change its containers, inject faults and read its calls.
 */
export class FakeEngine implements ContainerEngine {
  readonly kind: 'docker' | 'process'
  readonly containers = new Map<string, FakeContainer>()
  /** Calls that change something, such as `start c1`, in order. */
  readonly calls: string[] = []
  /** The log of each task, by task id. */
  readonly logLines = new Map<string, readonly LogLine[]>()
  readonly disk: FakeVolumes = new FakeVolumes((name) =>
    this.#listed.some(({ writesTo }) => writesTo?.includes(name)),
  )
  isUp = true
  /** While true, no events are emitted. */
  isDroppingEvents = false
  /** Ids of containers for which every request times out, as during a slow mount. */
  readonly blocked = new Set<string>()
  /** Ids passed to `inspect`, in order. */
  readonly inspected: string[] = []
  /** If set, `create` fails with `engine/image-missing` and this reason. */
  createFault: string | null = null
  readonly #listeners = new Set<(id: string) => void>()
  readonly #reconnectListeners = new Set<() => void>()
  #nextId = 0

  constructor(kind: 'docker' | 'process' = 'docker') {
    this.kind = kind
  }

  async describe(): Promise<EngineDescription> {
    await this.#respond()
    return {
      version: '1',
      architecture: 'x86_64',
      os: 'linux',
      nanoCpus: 2e9,
      memoryBytes: 1e9,
      labels: {},
    }
  }

  async create(request: ContainerRequest): Promise<ContainerHandle> {
    await this.#respond()
    if (this.createFault !== null) throw engineFault('engine/image-missing', this.createFault)
    const existing = this.containerIdOf(request.taskId)
    if (existing !== null) return { id: existing }
    const id = `c${++this.#nextId}`
    this.calls.push(`create ${request.taskId}`)
    for (const { Type, Source } of request.settings.Mounts ?? []) {
      if (Type === 'volume' && Source) this.disk.ensure(Source)
    }
    this.containers.set(id, { request, state: { ...initialState, id, taskId: request.taskId } })
    return { id }
  }

  async start(id: string): Promise<void> {
    await this.#respond(id)
    this.#find(id)
    this.calls.push(`start ${id}`)
    this.change(id, { running: true, started: true, pid: 7, address: '10.0.0.1' })
  }

  async stop(
    id: string,
    options: { signal: string | null; graceMs: number | null },
  ): Promise<void> {
    await this.#respond(id)
    if (this.containers.get(id)?.state.running !== true) return
    this.calls.push(`stop ${id} ${options.signal ?? 'default'} ${options.graceMs ?? 'default'}`)
    this.exit(id, 0)
  }

  async remove(id: string): Promise<void> {
    await this.#respond(id)
    if (this.containers.delete(id)) this.calls.push(`remove ${id}`)
    this.#notify(id)
  }

  async inspect(id: string): Promise<ContainerState | null> {
    this.inspected.push(id)
    await this.#respond(id)
    return this.containers.get(id)?.state ?? null
  }

  async list(): Promise<readonly ContainerState[]> {
    await this.#respond()
    return this.#listed
  }

  get #listed(): ContainerState[] {
    return [...this.containers.values()].map(({ state, request }) => {
      const writesTo = state.running ? writtenSourcesOf(request.settings.Mounts ?? []) : []
      return writesTo.length > 0 ? { ...state, writesTo } : state
    })
  }

  async *logs(taskId: string): AsyncGenerator<LogLine> {
    await this.#respond()
    yield* this.logLines.get(taskId) ?? []
  }

  watch(onEvent: (id: string) => void, onReconnect = (): void => {}): () => void {
    this.#listeners.add(onEvent)
    this.#reconnectListeners.add(onReconnect)
    return () => {
      this.#listeners.delete(onEvent)
      this.#reconnectListeners.delete(onReconnect)
    }
  }

  /** Simulates an event stream that has reconnected. */
  resumeEvents(): void {
    this.isDroppingEvents = false
    for (const onReconnect of this.#reconnectListeners) onReconnect()
  }

  close(): Promise<void> {
    return Promise.resolve()
  }

  /** Simulates the exit of a container's program. */
  exit(id: string, exitCode: number, lastLine?: string): void {
    const end = { running: false, pid: 0, exitCode, address: null }
    this.change(id, { ...end, ...(lastLine !== undefined && { lastLine }) })
  }

  /** Simulates `docker rm -f`. */
  removeExternally(id: string): void {
    this.containers.delete(id)
    this.#notify(id)
  }

  setHealth(id: string, health: ContainerState['health']): void {
    this.change(id, { health })
  }

  containerIdOf(taskId: string): string | null {
    const found = [...this.containers.values()].find(({ state }) => state.taskId === taskId)
    return found?.state.id ?? null
  }

  #find(id: string): FakeContainer {
    const container = this.containers.get(id)
    if (container === undefined) throw engineFault('engine/no-such-container', `no container ${id}`)
    return container
  }

  /** Changes a container's state, and emits an event. */
  change(id: string, fields: Partial<ContainerState>): void {
    const container = this.#find(id)
    const revision = String(Number(container.state.revision) + 1)
    container.state = { ...container.state, ...fields, revision }
    this.#notify(id)
  }

  #notify(id: string): void {
    if (!this.isUp || this.isDroppingEvents) return
    for (const onEvent of this.#listeners) onEvent(id)
  }

  async #respond(id = ''): Promise<void> {
    await Promise.resolve()
    if (!this.isUp) throw engineFault('engine/unreachable', 'connection refused')
    if (this.blocked.has(id)) throw engineFault('engine/unreachable', 'no response within 15 s')
  }
}

const initialState: Omit<ContainerState, 'id' | 'taskId'> = {
  revision: '0',
  running: false,
  started: false,
  pid: 0,
  exitCode: null,
  isOutOfMemory: false,
  health: 'none',
  address: null,
}
