import type Docker from 'dockerode'
import type { ContainerInfo, ContainerInspectInfo } from 'dockerode'
import QuickLRU from 'quick-lru'
import { sleep } from '#mesh/base/clock.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { LogLine, LogQuery } from '#model/container-status.ts'
import { keyValueMap } from '#model/formats/key-value.ts'
import { StartChecks } from '../exec/start-checks.ts'
import type { CreatedAccess, TaskAccess } from '../task-access.ts'
import type {
  ContainerEngine,
  ContainerHandle,
  ContainerRequest,
  ContainerState,
  ContainerSummary,
  CreateObserver,
  EngineDescription,
  PushedImages,
} from '../container-engine.ts'
import { isRootless, rootlessWarning, type DockerdSettingsReader } from '../dockerd-settings.ts'
import { engineFault, isUnreachable, taskNotRunning } from '../engine-fault.ts'
import { LogRotation } from './log-rotation.ts'
import { idRangeOf } from '../engine-volumes.ts'
import { withoutInheritedIdentities, type SocketRelay } from '../socket-relay/socket-relay.ts'
import {
  attachmentsOf,
  endpointOf,
  isReplyOnly,
  needsTaskBridge,
  planAttachments,
  type AttachmentPlan,
} from './attachments.ts'
import { DockerCalls, httpStatusOf } from './calls.ts'
import { canMount } from './can-mount.ts'
import {
  allocatedAddress,
  hasTaskName,
  isOwnedBy,
  ownerFilter,
  ownerLabels,
  stateOf,
  summaryOf,
  type ContainerOwner,
} from './container-state.ts'
import {
  containerdLostReason,
  hasLostContainerd,
  isContainerdResponding,
} from './containerd-probe.ts'
import { createOptions } from './create-options.ts'
import { dataRootOf, type DockerClient } from './docker-client.ts'
import { DockerNetworks } from './docker-networks.ts'
import { DockerVolumes } from './docker-volumes.ts'
import { DockerEvents } from './events.ts'
import { DockerImages, type PullTracker } from './images.ts'
import {
  isShuttingDown,
  liveRestoreLabel,
  wasInterrupted,
  type InterruptionDeps,
} from './interruption.ts'
import { openDockerLog, readLastLine } from './log.ts'
import { apiRequirements } from './min-api-version.ts'
import { defaultStopGraceMs } from '#model/task-spec.ts'
import { ResolvConfFiles, withEngineDns, withOverlayDns } from './resolv-conf.ts'
import { ScopedNetworks } from './scoped-networks.ts'
import { TaskBridge, type TaskBridgeDeps } from './task-bridge.ts'
import type { Mount } from '#model/container-spec.ts'
import { createProjectFiles, prepareProjectVolumes } from './project-data.ts'
import { requireVolumeOptions } from './volume-options.ts'

/** Selects the engine, and the node whose containers are managed on it. */
export interface DockerEngineOptions extends ContainerOwner {
  readonly client: DockerClient
  /** Where host-mode ports are bound; empty for all addresses. */
  readonly hostAddress?: string
  /** A folder for files that tasks mount. Without it, the engine writes their resolv.conf. */
  readonly dataDir?: string
}

export type DockerEngineDeps = Omit<TaskBridgeDeps, 'calls'> & {
  /**
   * The relay that leads a task's mounted Docker socket to meshd. Without it, a task that mounts
   * the Docker socket gets the engine's.
   */
  readonly relay?: SocketRelay
  /**
   * The ids of the containers that a backup has paused. They are not reported as paused, and their
   * kernel queues connections meanwhile.
   */
  readonly pausedForBackup?: ReadonlySet<string>
  /**
   * Reads dockerd's own configuration. Without it, the engine's DNS settings do not apply to tasks
   * on overlay networks.
   */
  readonly dockerd?: DockerdSettingsReader
  readonly pulls?: PullTracker
  readonly pushed?: PushedImages
}

/** Time that Docker gets to stop a container, in addition to the grace period. */
const stopMarginMs = 15_000
/**
 * Timeout for creating or starting a container. Both mount volumes, which can take minutes, and
 * aborting a start can make it fail.
 */
const mountTimeoutMs = 600_000
/**
 * Timeout for reading the last log line of a failed container. The line is only a diagnosis, so a
 * blocked log driver must not hold back the exit.
 */
const lastLineTimeoutMs = 3_000
/** Interval of the polls that wait for the removal of a container that has never run. */
const removalPollMs = 50
const maxRemovalPolls = 200

const noObserver: CreateObserver = { onProgress: () => {}, signal: new AbortController().signal }

/**
 * The `ContainerEngine` for Docker Engine 20.10 (API 1.41) and later. It sees and changes only
 * containers that carry the labels of its cluster and node. They outlive the daemon, and Docker
 * never restarts them.
 */
export class DockerEngine implements ContainerEngine {
  readonly kind = 'docker'
  readonly networks: DockerNetworks
  readonly volumes: DockerVolumes
  readonly #resolvConfs: ResolvConfFiles | null
  readonly #owner: ContainerOwner
  readonly #hostAddress: string
  readonly #client: DockerClient
  readonly #docker: Docker
  readonly #calls: DockerCalls
  readonly #images: DockerImages
  readonly #logRotation: LogRotation
  readonly #bridges: readonly [ordinary: TaskBridge, replyOnly: TaskBridge]
  readonly #scoped: ScopedNetworks
  readonly #deps: DockerEngineDeps & InterruptionDeps
  readonly #startChecks: StartChecks
  /** The container in which each task was last seen. A search by label makes the engine read all containers. */
  readonly #containerOfTask = new QuickLRU<string, string>({ maxSize: 4096 })
  /** The running containers that have passed a health check, and so have no start period left. */
  readonly #onceHealthy = new Set<string>()
  readonly #events: readonly DockerEvents[]
  readonly #watchers = new Set<Watcher>()
  #isRootless = false
  #hasListed = false
  /** The paths at which containerd may listen. Null until the first `ping` after a `describe`. */
  #containerdSockets: readonly string[] | null = null
  #hasLiveRestore = false
  #hasSelinux = false
  #idOffsets: EngineDescription['idOffsets']

  constructor(
    { client, hostAddress = '', dataDir, cluster, node }: DockerEngineOptions,
    deps: DockerEngineDeps,
  ) {
    const { clock, log } = deps
    this.#owner = { cluster, node }
    this.#hostAddress = hostAddress
    this.#client = client
    this.#docker = this.#client.docker
    this.#calls = new DockerCalls(client.docker, clock)
    this.#images = new DockerImages(this.#calls, deps)
    this.networks = new DockerNetworks(this.#owner, this.#calls)
    this.volumes = new DockerVolumes(this.#owner, client, this.#calls, dataDir)
    this.#scoped = new ScopedNetworks(this.#calls)
    this.#resolvConfs = dataDir === undefined ? null : new ResolvConfFiles(dataDir)
    this.#deps = { ...deps, calls: this.#calls, socketPath: client.socketPath }

    this.#logRotation = new LogRotation(node, this.#calls, log)
    const bridgeOf = (onlyReplies: boolean): TaskBridge =>
      new TaskBridge(this.#owner, this.#deps, onlyReplies)
    this.#bridges = [bridgeOf(false), bridgeOf(true)]
    this.#startChecks = new StartChecks({
      clock,
      inspect: (id) => this.#findOwned(id),
      access: (info) => this.#accessOf(info),
      onVerdict: (id) => this.#report(id),
      isPaused: (id) => this.#deps.pausedForBackup?.has(id) === true,
    })

    const follow = (filters: Record<string, string[]>): DockerEvents =>
      new DockerEvents({
        client: this.#client,
        filters,
        clock,
        log,
        onEvent: (id) => this.#report(id),
        onNetwork: (action) => this.networks.notify(action === 'destroy'),
        onSettings: () => this.#watchers.forEach(({ onReconnect }) => onReconnect?.()),
        onVolume: (name) => this.volumes.notify(name),
        onConnect: () => {
          this.#logRotation.reset()
          this.#watchers.forEach(({ onReconnect }) => onReconnect?.())
          this.networks.notify(true)
          this.volumes.notify(null)
        },
      })
    // Events of networks and volumes carry no labels, so they need a separate stream.
    this.#events = [
      follow({ type: ['container'], label: ownerFilter(this.#owner) }),
      follow({
        type: ['network', 'volume', 'daemon', 'plugin'],
        event: [
          'connect',
          'disconnect',
          'destroy',
          'create',
          'unmount',
          'reload',
          'enable',
          'disable',
        ],
      }),
    ]
  }

  async describe(): Promise<EngineDescription> {
    const info = await this.#calls.checkHealth(async (signal) => {
      const response = (await this.#client.info()) as EngineInfo
      await this.#requireAccepting(signal)
      return response
    })
    this.#containerdSockets = null
    await this.#requireContainerd(info)
    this.#hasLiveRestore = info.LiveRestoreEnabled === true
    this.#hasSelinux = info.SecurityOptions?.includes('name=selinux') === true
    if (isRootless(info) && !this.#isRootless) this.#deps.log.warn({}, rootlessWarning)
    this.#isRootless = isRootless(info)
    this.#idOffsets = idOffsetsOf(info).idOffsets
    const dockerd = await this.#deps.dockerd?.read()

    return {
      version: info.ServerVersion,
      architecture: info.Architecture,
      os: info.OSType,
      nanoCpus: info.NCPU * 1e9,
      memoryBytes: info.MemTotal,
      ...(info.GenericResources?.length && { genericResources: info.GenericResources }),
      labels: keyValueMap(info.Labels ?? []),
      ...(info.Plugins && { plugins: pluginsOf(info.Plugins) }),
      ...idOffsetsOf(info),
      ...(dockerd && { guards: dockerd.guards }),
    }
  }

  /**
   * Checks cheaply that the engine and its containerd respond. `GET /info` starts `runc` and
   * `docker-init`, so it is sent only if containerd is silent or not found.
   */
  async ping(): Promise<void> {
    await this.#calls.checkHealth(async (signal) => {
      const [isResponding] = await Promise.all([
        this.#probeContainerd(),
        this.#requireAccepting(signal),
      ])
      if (!isResponding) await this.#requireContainerd((await this.#client.info()) as EngineInfo)
    })
    for (const id of (await this.#deps.relay?.findLost()) ?? []) this.#report(id)
  }

  readonly exposedPorts: DockerImages['exposedPorts'] = (image, pull) =>
    this.#images.exposedPorts(image, pull)

  async create(request: ContainerRequest, observer = noObserver): Promise<ContainerHandle> {
    const existing = await this.#findByTask(request)
    if (existing !== null) return existing

    await this.#requireApiSupport(request)
    await requireVolumeOptions(this.volumes, request.settings.Mounts ?? [])
    request = { ...request, image: await this.#images.ensure(request, observer) }
    await this.volumes.anonymous.check(request)
    await createProjectFiles(request.settings.Mounts ?? [], this.#idOffsets)
    request = { ...request, logDriver: await this.#logRotation.driverFor(request) }
    if (this.#deps.relay !== undefined) {
      request = withoutInheritedIdentities(request, await this.#images.labelsOf(request.image))
      request = await this.#deps.relay.redirect(request, this)
    }
    const dockerd = request.overlays?.length ? await this.#deps.dockerd?.read() : null
    if (dockerd) request = withEngineDns(request, dockerd.dns)
    await this.#scoped.ensure(request.scopedNetworks ?? [])

    // The listing shows which addresses are in use.
    if (!this.#hasListed) await this.list()
    try {
      if (!needsTaskBridge(request)) {
        return await this.#createOn(planAttachments(request, null), request)
      }
      return await this.#bridges[isReplyOnly(request) ? 1 : 0].withAddress((bridge) =>
        this.#createOn(planAttachments(request, bridge), request),
      )
    } catch (error) {
      // An earlier request that timed out may have succeeded since.
      const created = isUnreachable(error) ? null : await this.#findByTask(request)
      if (created !== null) return created
      // The engine reserves the name first. If no container has it, a create is still in progress.
      if (isNameConflict(error) && (await this.#calls.inspectContainer(request.name)) === null) {
        throw engineFault('engine/unreachable', 'an earlier create is still in progress', error)
      }
      if (httpStatusOf(error) === 404 && /^No such image/i.test(describeFault(error))) {
        throw engineFault('engine/image-pruned', `the image ${request.image} was removed`, error)
      }
      throw error
    }
  }

  async start(id: string): Promise<void> {
    // A task runs once, also if a start that timed out has succeeded since.
    const info = await this.#findOwned(id)
    if (info === null) throw engineFault('engine/no-such-container', `no such container: ${id}`)
    if (stateOf(info, null).started) return
    await this.#calls.run((signal) => this.#requireAccepting(signal))
    await this.volumes.anonymous.refresh(info)
    await this.volumes.files?.beforeStart(info)
    const mounts = (info.HostConfig.Mounts ?? []) as readonly Mount[]
    await prepareProjectVolumes(this.volumes, mounts, this.#idOffsets)

    // A network is pruned even if containers wait to start on it.
    const network = attachmentsOf(info)[0]?.network ?? info.HostConfig.NetworkMode
    await this.#bridges.find(({ name }) => name === network)?.ensure()
    for (const attachment of attachmentsOf(info)) {
      if (attachment.network in info.NetworkSettings.Networks) continue
      const options = { Container: id, EndpointConfig: endpointOf(attachment) }
      await this.#calls.run(() => this.#docker.getNetwork(attachment.network).connect(options))
    }
    await this.#calls.run(
      (abortSignal) => this.#docker.getContainer(id).start({ abortSignal }),
      mountTimeoutMs,
    )
    void this.#startChecks.run(id)
  }

  async stop(
    id: string,
    options: { readonly signal: string | null; readonly graceMs: number | null },
  ): Promise<void> {
    const info = await this.#findOwned(id)
    if (info === null || !info.State.Running) return
    const { StopTimeout = defaultStopGraceMs / 1000 } = info.Config as { StopTimeout?: number }
    const { signal } = options
    const graceMs = options.graceMs ?? StopTimeout * 1000
    if (signal === null) return this.#stopByDefault(id, graceMs)
    // Docker's stop endpoint takes no signal before API 1.42.
    await this.#kill(id, signal).catch((error: unknown) => {
      if (isUnreachable(error)) throw error
      // The engine refuses a number that is no signal, such as 99. The container must still stop.
      return this.#kill(id, 'SIGTERM')
    })
    if (await this.#waitForExit(id, graceMs)) return
    await this.#kill(id, 'SIGKILL')
    if (await this.#waitForExit(id, stopMarginMs)) return
    throw engineFault('engine/refused', 'the container survived SIGKILL')
  }

  async remove(id: string): Promise<void> {
    this.#startChecks.remove(id)
    this.#onceHealthy.delete(id)
    const info = await this.#findOwned(id)
    if (info === null) return
    await this.volumes.files?.settleContainer(id)
    await this.#calls.removeContainer(id)
    // The note of a container that has never run goes only now.
    await this.volumes.files?.settleContainer(id)
    this.#resolvConfs?.remove(info.Config.Labels['mesh.task'] ?? '')
    await this.#scoped.release(attachmentsOf(info))
  }

  async inspect(id: string): Promise<ContainerState | null> {
    const info = await this.#findOwned(id)
    if (info?.State.Running !== true && info?.State.Status !== 'created') {
      this.#startChecks.remove(id)
      this.#onceHealthy.delete(id)
    }
    if (info === null) return null
    this.#containerOfTask.set(info.Config.Labels['mesh.task'] ?? '', id)
    await this.volumes.files?.follow(info).catch((error: unknown) => {
      // The next start or copy tries again, and fails with the reason.
      this.#deps.log.warn(
        { reason: describeFault(error) },
        'cannot follow the files of a container',
      )
    })
    if (this.#deps.pausedForBackup?.has(info.Id)) info.State.Paused = false
    const state = this.#startChecks.apply(stateOf(info, null, this.#onceHealthy.has(id)))
    if (state.health === 'healthy') this.#onceHealthy.add(id)
    if (state.running && (await this.#deps.relay?.isLost(info.Config.Labels))) {
      return { ...state, hasLostSocket: true }
    }
    if (state.exitCode === null) return state

    // A stopping engine sends SIGTERM and then SIGKILL. After a power cut, it records 255.
    const mayBeStop = state.exitCode === 0 || (state.exitCode > 128 && !state.isOutOfMemory)
    const isInterrupted = mayBeStop && (await wasInterrupted(info, this.#deps))
    if (isInterrupted || state.exitCode === 0) return { ...state, isInterrupted }
    return stateOf(info, await this.#readLastLine(id, info.Config.Tty))
  }

  async list(): Promise<readonly ContainerSummary[]> {
    const listAll = (): Promise<ContainerInfo[]> => this.#listLabelled()
    const found = await (this.#resolvConfs?.removeUnused(listAll) ?? listAll())
    const live = found.filter(({ State }) => State !== 'exited')
    const addresses = live.flatMap(({ Labels }) => allocatedAddress(Labels) ?? [])
    for (const bridge of this.#bridges) await bridge.observe(addresses)
    this.#hasListed = true
    for (const id of (await this.#deps.relay?.observe(live)) ?? []) this.#report(id)
    return found.filter(({ Labels, Names }) => hasTaskName(Labels, Names)).map(summaryOf)
  }

  async *logs(taskId: string, query: LogQuery, signal: AbortSignal): AsyncGenerator<LogLine> {
    const { clock } = this.#deps
    const openedAt = new Date(clock.nowMs()).toISOString().replace('Z', '000000Z')
    const info = await this.#inspectTask(taskId)
    if (info === null || info.State.Status === 'created') return
    const container = this.#docker.getContainer(info.Id)
    const source = { container, isTerminal: info.Config.Tty, calls: this.#calls, signal, openedAt }
    yield* openDockerLog(source, query)
  }

  async access(taskId: string): Promise<TaskAccess> {
    const info = await this.#inspectTask(taskId)
    if (info?.State.Running !== true) throw taskNotRunning()
    return this.#accessOf(info)
  }

  async accessCreated(taskId: string): Promise<CreatedAccess> {
    const info = await this.#inspectTask(taskId)
    if (info?.State.Status !== 'created') throw taskNotRunning()
    return this.#accessOf(info)
  }

  watch(onEvent: (id: string) => void, onReconnect?: () => void): () => void {
    const watcher = { onEvent, onReconnect }
    this.#watchers.add(watcher)
    return () => void this.#watchers.delete(watcher)
  }

  canMount(path: string): Promise<boolean> {
    return canMount(this.#calls, path)
  }

  async leave(): Promise<void> {
    await this.#deps.relay?.stop()
    await this.#resolvConfs?.removeAll()
    for (const bridge of this.#bridges) await bridge.remove()
  }

  /** Ends the event streams. The containers keep running. */
  close(): Promise<void> {
    this.#watchers.clear()
    this.#startChecks.close()
    for (const events of this.#events) events.close()
    return Promise.resolve()
  }

  #report(id: string): void {
    for (const { onEvent } of this.#watchers) onEvent(id)
  }

  async #accessOf(info: ContainerInspectInfo): Promise<CreatedAccess> {
    const { DockerAccess } = await import('./docker-access.ts')
    return new DockerAccess(info, { ...this.#deps, client: this.#client })
  }

  async #createOn(plan: AttachmentPlan, request: ContainerRequest): Promise<ContainerHandle> {
    const labels = {
      ...ownerLabels(this.#owner, request, plan.bridgeAddress),
      ...plan.labels,
      [liveRestoreLabel]: String(this.#hasLiveRestore),
    }
    const { minor: apiMinor } = await this.#calls.run((signal) => this.#client.api(signal))
    const [attachment] = plan.attachments
    const hasSelinux = this.#hasSelinux
    const context = { labels, hostAddress: this.#hostAddress, attachment, apiMinor, hasSelinux }

    const create = async (resolvConf: string | null): Promise<ContainerHandle> => {
      // For an entry of `Binds` that the engine does not see, it would mount a new folder.
      if (hasSelinux && resolvConf !== null && !(await this.canMount(resolvConf))) resolvConf = null
      const options = createOptions(withOverlayDns(request, resolvConf), context)
      const { id } = await this.#calls.run(
        (abortSignal) => this.#docker.createContainer({ ...options, abortSignal }),
        mountTimeoutMs,
      )
      this.#startChecks.add(id, request, apiMinor)
      return { id }
    }

    if (this.#resolvConfs === null) return create(null)
    return this.#resolvConfs.withFile(request, this.#idOffsets, (path) =>
      create(path).catch((error: unknown) => {
        // The engine does not see the data directory if the daemon runs in a container.
        if (path !== null && describeFault(error).includes(path)) return create(null)
        throw error
      }),
    )
  }

  async #probeContainerd(): Promise<boolean> {
    this.#containerdSockets ??= (await this.#deps.dockerd?.read())?.containerdSockets ?? []
    return isContainerdResponding(this.#containerdSockets, this.#deps.clock)
  }

  /**
   * Throws `engine/unreachable` if the engine has lost its containerd. Without containerd the
   * engine still responds and its containers run, but none can start or stop.
   */
  async #requireContainerd(info: EngineInfo): Promise<void> {
    if (await hasLostContainerd(info, () => this.#probeContainerd())) {
      throw engineFault('engine/unreachable', containerdLostReason)
    }
  }

  async #requireAccepting(signal: AbortSignal): Promise<void> {
    if (await isShuttingDown(this.#deps.socketPath, signal)) {
      throw engineFault('engine/unreachable', 'the engine is shutting down')
    }
  }

  /**
   * Inspects a container. One that belongs to another node or to the operator counts as missing. One
   * that is being pruned before its start cannot start and still holds its name, so its removal is awaited.
   */
  async #findOwned(idOrName: string): Promise<ContainerInspectInfo | null> {
    for (let polls = 0; ; polls++) {
      const info = await this.#calls.inspectContainer(idOrName)
      if (info === null || !isOwnedBy(info, this.#owner)) return null
      const isBeingPruned = info.State.Status === 'removing' && !stateOf(info, null).started
      if (!isBeingPruned || polls === maxRemovalPolls) return info
      await sleep(this.#deps.clock, removalPollMs)
    }
  }

  async #inspectTask(taskId: string): Promise<ContainerInspectInfo | null> {
    const knownId = this.#containerOfTask.get(taskId)
    const known = knownId === undefined ? null : await this.#findOwned(knownId)
    if (known !== null && hasTaskName(known.Config.Labels, [known.Name])) return known

    const labelled = await this.#listLabelled(`mesh.task=${taskId}`)
    const found = labelled.find(({ Labels, Names }) => hasTaskName(Labels, Names))
    return found === undefined ? null : this.#findOwned(found.Id)
  }

  /** Lists the containers, running or not, that have this node's labels and all of `labels`. */
  #listLabelled(...labels: string[]): Promise<ContainerInfo[]> {
    const filters = { label: [...ownerFilter(this.#owner), ...labels] }
    return this.#calls.listContainers({ all: true, filters })
  }

  /** Rejects a request with a field that this engine's API version would silently ignore. */
  async #requireApiSupport({ settings }: ContainerRequest): Promise<void> {
    const requirements = apiRequirements(settings)
    if (requirements.length === 0) return
    const api = await this.#calls.run((signal) => this.#client.negotiate(signal))
    const missing = requirements.find(({ minor }) => minor > api.minor)
    if (missing === undefined) return
    const reason = `Docker ${api.engineVersion} with its API 1.${api.minor} would ignore it`
    const { field, minor } = missing
    throw engineFault('engine/refused', `${field} needs Docker's API 1.${minor}: ${reason}`)
  }

  async #findByTask({ name, taskId }: ContainerRequest): Promise<ContainerHandle | null> {
    const info = await this.#findOwned(name)
    if (info === null || info.Config.Labels['mesh.task'] !== taskId) return null
    return { id: info.Id }
  }

  async #stopByDefault(id: string, graceMs: number): Promise<void> {
    const t = Math.ceil(graceMs / 1000)
    await this.#calls.find(
      (abortSignal) => this.#docker.getContainer(id).stop({ t, abortSignal }),
      graceMs + stopMarginMs,
    )
  }

  /** Sends a signal. Succeeds if the container has exited in the meantime. */
  async #kill(id: string, signal: string): Promise<void> {
    try {
      await this.#calls.find((abortSignal) =>
        this.#docker.getContainer(id).kill({ signal, abortSignal }),
      )
    } catch (error) {
      if (isUnreachable(error) || (await this.#findOwned(id))?.State.Running === true) throw error
    }
  }

  /** Returns whether the container has exited within `timeoutMs`. */
  async #waitForExit(id: string, timeoutMs: number): Promise<boolean> {
    try {
      await this.#calls.find((abortSignal) => {
        return this.#docker.getContainer(id).wait({ condition: 'not-running', abortSignal })
      }, timeoutMs)
      return true
    } catch (error) {
      if (!isUnreachable(error)) throw error
      // Either the container still runs or the engine is down. An inspection shows which.
      return (await this.#findOwned(id))?.State.Running !== true
    }
  }

  /** Returns the last line of the log, or null if there is none or the log driver is write-only. */
  #readLastLine(id: string, isTerminal: boolean): Promise<string | null> {
    // Not dockerode's `logs`: it returns a parsed value if a terminal's output is valid JSON.
    const source = { container: this.#docker.getContainer(id), isTerminal, calls: this.#calls }
    const read = (signal: AbortSignal) => readLastLine({ ...source, signal })
    return this.#calls.run(read, lastLineTimeoutMs).catch(() => null)
  }
}

interface Watcher {
  readonly onEvent: (id: string) => void
  readonly onReconnect: (() => void) | undefined
}

const isNameConflict = (error: unknown): boolean => httpStatusOf(error) === 409

interface EngineInfo {
  readonly ServerVersion: string
  readonly Architecture: string
  readonly OSType: string
  readonly NCPU: number
  readonly MemTotal: number
  readonly GenericResources?: EngineDescription['genericResources'] | null
  readonly Labels: readonly string[] | null
  readonly Plugins?: Readonly<Record<string, readonly string[] | null>>
  readonly LiveRestoreEnabled?: boolean
  readonly ContainerdCommit?: unknown
  readonly SecurityOptions?: readonly string[] | null
}

const pluginsOf = (byType: NonNullable<EngineInfo['Plugins']>) =>
  Object.keys(byType)
    .sort()
    .flatMap((Type) => (byType[Type] ?? []).toSorted().map((Name) => ({ Type, Name })))

/** With `userns-remap`, the engine's data directory is named after the ids of the remapped root. */
function idOffsetsOf(info: EngineInfo): Pick<EngineDescription, 'idOffsets'> {
  const [uid, gid] = idRangeOf(dataRootOf(info)).split('.')
  if (gid === undefined || info.SecurityOptions?.includes('name=userns') !== true) return {}
  return { idOffsets: { uid: Number(uid), gid: Number(gid) } }
}
