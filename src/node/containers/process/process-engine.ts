import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { arch, availableParallelism, homedir, totalmem } from 'node:os'
import { formatHostPort } from '#mesh/base/host-port.ts'
import { defaultStopGraceMs } from '#model/task-spec.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { LogLine, LogQuery } from '#model/container-status.ts'
import type { HostModePort } from '#model/docker.ts'
import type { TaskAccess } from '../task-access.ts'
import type {
  ContainerEngine,
  ContainerHandle,
  ContainerRequest,
  ContainerState,
  EngineDescription,
} from '../container-engine.ts'
import { engineFault, taskNotRunning } from '../engine-fault.ts'
import { commandLine, restrictToBuiltin, taskEnvironment, unsupportedReason } from './command.ts'
import { findFreePort } from './free-port.ts'
import { hasHealthCheck, ProcessHealth } from './health.ts'
import { ProcessLog } from './log.ts'
import { SpawnThrottle, stopSignalNumber, SupervisedChild } from './supervised-child.ts'

export interface ProcessEngineDeps extends DriverDeps {
  /** PATH and HOME of the daemon, which tasks inherit. */
  readonly environment: Readonly<Record<string, string | undefined>>
  /** Where tasks with host-mode ports listen. The default is all addresses. */
  readonly hostAddress?: string
  /** Whether tasks may run any command. With `deny`, only the built-in image runs. */
  readonly hostCommands?: 'allow' | 'deny'
}

interface ProcessContainer {
  readonly id: string
  readonly request: ContainerRequest
  readonly output: ProcessLog
  /** Aborted when the process has exited. */
  readonly ended: AbortController
  /** The task's `PORT`; 0 until it starts. */
  port: number
  startedAt: string
  health: ProcessHealth | null
  child: SupervisedChild | null
  isStarting: boolean
  exitCode: number | null
}

/**
 * The address on which tasks without host-mode ports listen. It is loopback, because only the local
 * ingress dials them.
 */
const taskHost = '127.0.0.1'
const anyAddress = '0.0.0.0'

/** Returns the `host:port` at which this machine reaches a task that listens on `host`. */
function dialAddress(host: string, port: number): string {
  if (host === anyAddress) return formatHostPort({ host: taskHost, port })
  return formatHostPort({ host: host === '::' ? '::1' : host, port })
}

/**
 * Returns a task's first host-mode port. The others are not used, because a process gets only one
 * `PORT`.
 */
const hostPortOf = ({ hostPorts }: ContainerRequest): HostModePort | undefined => hostPorts[0]

/**
 * The `ContainerEngine` for trials and tests. It runs a task's command as a host process of the
 * daemon's user, without images or isolation. Tasks end with the daemon, so a new engine has none
 * to adopt.
 */
export class ProcessEngine implements ContainerEngine {
  readonly kind = 'process'
  readonly #deps: ProcessEngineDeps
  readonly #containers = new Map<string, ProcessContainer>()
  readonly #listeners = new Set<(id: string) => void>()
  readonly #spawnThrottle = new SpawnThrottle()

  constructor(deps: ProcessEngineDeps) {
    this.#deps = deps
  }

  describe(): Promise<EngineDescription> {
    return Promise.resolve({
      version: process.versions.node,
      architecture: architectureNames[arch()] ?? arch(),
      os: process.platform,
      nanoCpus: availableParallelism() * 1e9,
      memoryBytes: totalmem(),
      labels: {},
    })
  }

  async create(original: ContainerRequest): Promise<ContainerHandle> {
    const request = this.#deps.hostCommands === 'deny' ? restrictToBuiltin(original) : original
    const reason = unsupportedReason(request)
    if (reason !== null) throw engineFault('engine/refused', reason)
    const id = containerId(request.taskId)
    if (!this.#containers.has(id)) {
      this.#containers.set(id, {
        id,
        request,
        output: new ProcessLog(() => this.#deps.clock.nowMs()),
        ended: new AbortController(),
        port: 0,
        startedAt: '',
        health: null,
        child: null,
        isStarting: false,
        exitCode: null,
      })
    }
    return { id }
  }

  async start(id: string): Promise<void> {
    const container = this.#get(id)
    if (container.isStarting || container.child !== null || container.exitCode !== null) return
    container.isStarting = true
    try {
      const { request, output } = container
      const { clock, log, environment } = this.#deps
      const argv = await commandLine(request, environment['PATH'] ?? '')
      container.port = hostPortOf(request)?.publishedPort || (await this.#freePort(request))
      const env = taskEnvironment(request, this.#baseEnv(container))
      const cwd = request.settings.Dir || undefined
      if (cwd !== undefined && !existsSync(cwd)) {
        throw engineFault('engine/start-failed', `no such directory: ${cwd}`)
      }

      await this.#spawnThrottle.wait()
      // Throws if the container was removed during the wait: nothing would stop the process.
      this.#get(id)
      const onExit = (exitCode: number): void => this.#onExit(container, exitCode)
      container.child = await SupervisedChild.spawn({ argv, env, cwd, output, clock, onExit })
      container.startedAt = String(clock.nowMs())

      const check = request.settings.Healthcheck
      if (hasHealthCheck(check)) {
        const onChange = (): void => this.#notify(id)
        const { hasEarlyChecks = false } = request
        container.health = new ProcessHealth({ check, env, cwd, clock, onChange, hasEarlyChecks })
      }
      log.debug({ container: request.name, pid: container.child.pid }, 'process started')
      this.#notify(id)
    } finally {
      container.isStarting = false
    }
  }

  async stop(
    id: string,
    { signal, graceMs }: { readonly signal: string | null; readonly graceMs: number | null },
  ): Promise<void> {
    const container = this.#containers.get(id)
    const child = container?.child ?? null
    if (container === undefined || child === null) return
    const exited = once(container.ended.signal, 'abort')
    const cancel = this.#deps.clock.after(graceMs ?? defaultStopGraceMs, () => child.killGroup())
    child.signal(stopSignalNumber(signal))
    await exited
    cancel()
  }

  async remove(id: string): Promise<void> {
    await this.stop(id, { signal: 'SIGKILL', graceMs: 0 })
    if (this.#containers.delete(id)) this.#notify(id)
  }

  inspect(id: string): Promise<ContainerState | null> {
    const container = this.#containers.get(id)
    return Promise.resolve(container === undefined ? null : this.#stateOf(container))
  }

  list(): Promise<readonly ContainerState[]> {
    return Promise.resolve(Array.from(this.#containers.values(), (each) => this.#stateOf(each)))
  }

  async *logs(taskId: string, query: LogQuery, signal: AbortSignal): AsyncGenerator<LogLine> {
    const container = this.#containers.get(containerId(taskId))
    if (container === undefined || (container.child === null && container.exitCode === null)) return
    yield* container.output.read(query, signal)
  }

  async access(taskId: string): Promise<TaskAccess> {
    const { ProcessAccess } = await import('./process-access.ts')
    const container = this.#containers.get(containerId(taskId))
    if (!container?.child) throw taskNotRunning()
    const { request, port, child, ended } = container
    const allowsCommands = this.#deps.hostCommands !== 'deny'
    const baseEnv = this.#baseEnv(container)
    return new ProcessAccess({
      request,
      port,
      pid: child.pid,
      ended: ended.signal,
      baseEnv,
      allowsCommands,
    })
  }

  watch(listener: (id: string) => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** Kills all tasks, because they must not outlive the daemon. */
  async close(): Promise<void> {
    this.#listeners.clear()
    await Promise.all([...this.#containers.keys()].map((id) => this.remove(id)))
  }

  #get(id: string): ProcessContainer {
    const container = this.#containers.get(id)
    if (container === undefined) {
      throw engineFault('engine/no-such-container', `no such container: ${id}`)
    }
    return container
  }

  /** Returns the address that a task listens on. */
  #hostOf(request: ContainerRequest): string {
    const { hostAddress = anyAddress } = this.#deps
    return hostPortOf(request) === undefined ? taskHost : hostAddress
  }

  #freePort(request: ContainerRequest): Promise<number> {
    const taken = new Set([...this.#containers.values()].map((other) => other.port))
    return findFreePort(this.#hostOf(request), taken)
  }

  #baseEnv({ request, port }: ProcessContainer): Readonly<Record<string, string>> {
    const { environment } = this.#deps
    const { Hostname } = request.settings
    return {
      PATH: environment['PATH'] ?? '',
      HOME: environment['HOME'] ?? homedir(),
      ...(Hostname && { HOSTNAME: Hostname }),
      PORT: String(port),
      HOST: this.#hostOf(request),
    }
  }

  #onExit(container: ProcessContainer, exitCode: number): void {
    container.child = null
    container.health?.close()
    container.exitCode = exitCode
    container.ended.abort()
    this.#notify(container.id)
  }

  #stateOf(container: ProcessContainer): ContainerState {
    const { id, request, child, exitCode, port, health, startedAt } = container
    const lastLine = exitCode === null ? null : container.output.lastLine()
    const hostPort = child === null ? undefined : hostPortOf(request)
    const healthOutput = health?.status === 'unhealthy' ? health.output : null
    return {
      id,
      taskId: request.taskId,
      revision: `${startedAt} ${exitCode} ${health?.status}`,
      running: child !== null,
      started: child !== null || exitCode !== null,
      ...(startedAt !== '' && { startedAt }),
      pid: child?.pid ?? 0,
      exitCode,
      isOutOfMemory: false,
      health: health?.status ?? 'none',
      ...(healthOutput !== null && { healthOutput }),
      address: child === null ? null : dialAddress(this.#hostOf(request), port),
      ...(hostPort !== undefined && { hostPorts: [{ ...hostPort, publishedPort: port }] }),
      ...(lastLine !== null && { lastLine }),
    }
  }

  #notify(id: string): void {
    for (const listener of this.#listeners) listener(id)
  }
}

const containerId = (taskId: string): string => createHash('sha256').update(taskId).digest('hex')

/** Maps Node's architecture names to Docker's, which placement constraints compare against. */
const architectureNames: Readonly<Record<string, string>> = { x64: 'x86_64', arm64: 'aarch64' }
