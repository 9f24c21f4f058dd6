import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { Random } from '#mesh/base/random.ts'
import type {
  ContainerEngine,
  ContainerHandle,
  ContainerRequest,
  ContainerState,
  CreateObserver,
  EngineDescription,
} from '#node/containers/container-engine.ts'
import { engineFault } from '#node/containers/engine-fault.ts'
import type { LogLine } from '#model/container-status.ts'
import type { LocalVolumes } from '#node/volumes/local-volumes.ts'
import { FakeEngine } from '#test/support/fakes/fake-engine.ts'
import type { FakeVolumes } from '#test/support/fakes/fake-volumes.ts'

/** `onStart` is called whenever a container starts. */
export interface FaultyEngineDeps {
  readonly clock: Clock
  readonly random: Random
  readonly onStart: (taskId: string) => void
}

interface EngineResources {
  nanoCpus: number
  memoryBytes: number
}

const unreachableMs = 15_000
/** Longer than the daemon's longest pause between two requests, so that it notices the restart. */
const restartMs = 6_000

/**
 * A container engine that is slow, goes down, hangs, and may carry out a request whose response is
 * lost. The prefix of an image name selects its behaviour: `crash`, `once`, `slow` or `missing`.
 */
export class FaultyEngine {
  readonly resources: EngineResources = { nanoCpus: 4e9, memoryBytes: 4e9 }
  fault: 'none' | 'down' | 'hanging' = 'none'
  isRegistrySilent = false
  readonly #fake = new FakeEngine('docker')
  readonly #images = new Set<string>()
  readonly #deps: FaultyEngineDeps

  constructor(deps: FaultyEngineDeps) {
    this.#deps = deps
  }

  get containers(): ContainerState[] {
    return [...this.#fake.containers.values()].map(({ state }) => state)
  }

  get running(): ContainerState[] {
    return this.containers.filter((container) => container.running)
  }

  get disk(): FakeVolumes {
    return this.#fake.disk
  }

  /** Like `docker rm -f` of the containers that have a volume, and then `docker volume rm`. */
  pruneVolume(name: string): void {
    this.#removeUsers(name)
    this.disk.remove(name)
  }

  /** Like a reboot after which the disk of a volume is mounted late. */
  unmountVolume(name: string, forMs: number): void {
    this.#removeUsers(name)
    this.disk.unmount(name)
    this.#deps.clock.after(forMs, () => this.disk.mount(name))
  }

  #removeUsers(name: string): void {
    const users = [...this.#fake.containers.values()].filter(({ request }) =>
      request.settings.Mounts?.some(({ Source }) => Source === name),
    )
    for (const { state } of users) this.removeByHand(state.id)
  }

  /** Opens the connection of one daemon incarnation. */
  open(): EngineSession {
    return new EngineSession(this, this.#fake)
  }

  setFault(fault: 'none' | 'down' | 'hanging'): void {
    this.fault = fault
    this.#fake.isUp = fault !== 'down'
  }

  /** One event in twenty is lost even while the engine works. */
  deliversEvent(): boolean {
    return this.fault === 'none' && this.#deps.random.below(20) > 0
  }

  /** Restarts the engine. Its containers keep running. */
  restart(): void {
    this.setFault('down')
    this.#deps.clock.after(restartMs, () => this.setFault('none'))
  }

  exit(id: string, exitCode: number): void {
    const running = this.#fake.containers.get(id)?.state.running === true
    if (running) this.#fake.exit(id, exitCode)
  }

  removeByHand(id: string): void {
    this.#fake.removeExternally(id)
  }

  /** Kills all containers, as a power loss does. */
  exitAll(): void {
    for (const { id } of this.running) this.exit(id, 137)
  }

  async create(request: ContainerRequest, watch?: CreateObserver): Promise<ContainerHandle> {
    await this.#pull(request.image, watch)
    return this.#fake.create(request)
  }

  async start(id: string): Promise<void> {
    await this.#fake.start(id)
    const request = this.#fake.containers.get(id)?.request
    if (request === undefined) return
    this.#deps.onStart(request.taskId)
    const { clock, random } = this.#deps
    const [behaviour] = request.image.split('-')
    if (behaviour === 'crash') clock.after(300 + random.below(3000), () => this.exit(id, 1))
    if (behaviour === 'once') clock.after(2000 + random.below(9000), () => this.exit(id, 0))
  }

  async stop(id: string): Promise<void> {
    await sleep(this.#deps.clock, 100 + this.#deps.random.below(2500))
    await this.#fake.stop(id, { signal: null, graceMs: 0 })
  }

  async run<T>(act: () => Promise<T>): Promise<T> {
    await sleep(this.#deps.clock, 1 + this.#deps.random.below(20))
    await this.#awaitAvailable()
    const result = await act()
    await sleep(this.#deps.clock, this.#deps.random.below(20))
    // If the engine has gone down by now, the request took effect but its response is lost.
    await this.#awaitAvailable()
    return result
  }

  /** Waits while the engine hangs. Rejects if it is down or hangs for too long. */
  async #awaitAvailable(): Promise<void> {
    if (this.fault === 'down') throw engineFault('engine/unreachable', 'connection refused')
    for (let waitedMs = 0; this.fault === 'hanging'; waitedMs += 250) {
      if (waitedMs >= unreachableMs) throw engineFault('engine/unreachable', 'timed out')
      await sleep(this.#deps.clock, 250)
    }
  }

  async #pull(image: string, watch?: CreateObserver): Promise<void> {
    if (this.#images.has(image)) return
    const [behaviour] = image.split('-')
    const pullMs = behaviour === 'slow' ? 5000 + this.#deps.random.below(25_000) : 400
    for (let pulledMs = 0; pulledMs < pullMs; pulledMs += 200) {
      await sleep(this.#deps.clock, 200)
      if (watch?.signal.aborted === true) throw engineFault('engine/refused', 'aborted')
      if (this.isRegistrySilent) throw engineFault('engine/registry-silent', 'no registry')
      watch?.onProgress(`${pulledMs} of ${pullMs}`)
    }
    if (behaviour === 'missing') throw engineFault('engine/image-missing', `no ${image}`)
    this.#images.add(image)
  }
}

/**
 * One daemon's connection to a `FaultyEngine`. After `end`, no call settles and no event arrives.
 */
export class EngineSession implements ContainerEngine {
  readonly kind = 'docker'
  readonly #engine: FaultyEngine
  readonly #fake: FakeEngine
  #isStopped = false

  constructor(engine: FaultyEngine, fake: FakeEngine) {
    this.#engine = engine
    this.#fake = fake
  }

  get localVolumes(): LocalVolumes {
    const { disk } = this.#fake
    return {
      list: () => this.#call(() => disk.list()),
      listFolders: () => this.#call(() => disk.listFolders()),
      foreignWritersOf: (source) => this.#call(() => disk.foreignWritersOf(source)),
      lacksPart: () => this.#call(() => disk.lacksPart()),
      look: (name) => this.#call(() => disk.look(name)),
      create: (mount) => this.#call(() => disk.create(mount)),
      mark: (name, marker) => this.#call(() => disk.mark(name, marker)),
      confirm: (name) => this.#call(() => disk.confirm(name)),
      setAside: (name) => this.#call(() => disk.setAside(name)),
      watch: (listener) =>
        disk.watch((name) => {
          if (!this.#isStopped) listener(name)
        }),
    }
  }

  end(): void {
    this.#isStopped = true
  }

  describe(): Promise<EngineDescription> {
    const { resources } = this.#engine
    return this.#call(async () => ({ ...(await this.#fake.describe()), ...resources }))
  }

  create(request: ContainerRequest, watch?: CreateObserver): Promise<ContainerHandle> {
    return this.#call(() => this.#engine.create(request, watch))
  }

  start(id: string): Promise<void> {
    return this.#call(() => this.#engine.start(id))
  }

  stop(id: string): Promise<void> {
    return this.#call(() => this.#engine.stop(id))
  }

  remove(id: string): Promise<void> {
    return this.#call(() => this.#fake.remove(id))
  }

  inspect(id: string): Promise<ContainerState | null> {
    return this.#call(() => this.#fake.inspect(id))
  }

  list(): Promise<readonly ContainerState[]> {
    return this.#call(() => this.#fake.list())
  }

  logs(taskId: string): AsyncGenerator<LogLine> {
    return this.#fake.logs(taskId)
  }

  watch(listener: (id: string) => void): () => void {
    return this.#fake.watch((id) => {
      if (!this.#isStopped && this.#engine.deliversEvent()) listener(id)
    })
  }

  close(): Promise<void> {
    return Promise.resolve()
  }

  #call<T>(act: () => Promise<T>): Promise<T> {
    if (this.#isStopped) return new Promise(() => {})
    return new Promise((resolve, reject) => {
      this.#engine.run(act).then(
        (result) => {
          if (!this.#isStopped) resolve(result)
        },
        (error: unknown) => {
          if (!this.#isStopped) reject(error)
        },
      )
    })
  }
}
