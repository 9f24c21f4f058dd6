// No container is stopped or removed. A container is restarted only if it has a restart policy and has
// started without the relay, and then once for each relay.
import { existsSync, mkdirSync } from 'node:fs'
import { readFile, realpath } from 'node:fs/promises'
import { connect, type Socket } from 'node:net'
import { basename, dirname, join, resolve } from 'node:path'
import { unescape } from 'node:querystring'
import type { ContainerInfo } from 'dockerode'
import { withTimeout } from '#mesh/base/clock.ts'
import { SerialQueue } from '#mesh/base/fifo.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { StandaloneObservation } from '#model/diagnosis/observations.ts'
import { SerialLoop } from '#platform/runtime/serial-loop.ts'
import { DockerCalls } from '../docker/calls.ts'
import { canMount } from '../docker/can-mount.ts'
import type { DockerClient } from '../docker/docker-client.ts'
import { DockerEvents } from '../docker/events.ts'
import { isUnreachable } from '../engine-fault.ts'
import { SocketRelay, type SocketRelayOptions } from '../socket-relay/socket-relay.ts'
import {
  chooseSocket,
  linkNames,
  relayFolderOf,
  setLink,
} from '../socket-relay/standalone-links.ts'

/** Minimum time between two listings, because every task causes events too. */
const minIntervalMs = 1000
const retryMs = 10_000
/** An unused relay stays this long, since a listing does not show a container that is being created. */
const lingerMs = 60_000
/** The daemon's start waits this long for the relay, so that the API starts no container without it. */
const startTimeoutMs = 3000
/** Timeout for restarting a container. It includes the container's own time to stop. */
const restartTimeoutMs = 600_000
const maxReportedContainers = 32

/**
 * Gives the relay to the stand-alone containers that are created through meshd's API; see `../socket-relay`.
 * It lives as long as the daemon, in a cluster or not, and does nothing until a container has needed it.
 */
export class StandaloneRelay implements Disposable {
  readonly #deps: DriverDeps
  readonly #dockerSocket: string
  readonly #folder: string
  readonly #mounts: string
  readonly #relay: SocketRelay
  readonly #client: DockerClient
  readonly #calls: DockerCalls
  readonly #loop: SerialLoop
  /** Changes of the links and of the relay run one at a time. */
  readonly #queue = new SerialQueue()
  /**
   * The restarts that meshd has requested, by container id. A container is restarted at most once
   * for each socket of the relay.
   */
  readonly #restarts = new Map<string, { readonly identity: string; isPending: boolean }>()
  #events: DockerEvents | null = null
  /** A connection that sends nothing. It closes when the relay ends. */
  #watch: Socket | null = null
  #cancelTimer = (): void => {}
  #lastUsedMs = -lingerMs
  #isFolderUsable = false
  #isClosed = false
  #error: string | null = null
  #detached: readonly string[] = []

  constructor(options: SocketRelayOptions, client: DockerClient, deps: DriverDeps) {
    this.#deps = deps
    this.#dockerSocket = resolve(options.dockerSocket)
    this.#folder = relayFolderOf(options.dataDir)
    this.#mounts = join(this.#folder, linkNames.mounts)
    this.#relay = new SocketRelay({ ...options, dataDir: this.#folder }, deps.clock)
    this.#client = client
    this.#calls = new DockerCalls(client.docker, deps.clock)
    this.#loop = new SerialLoop(deps.clock, minIntervalMs, () => this.#sync())
  }

  /** Whether a container may have a source that `sourceFor` has returned. */
  get isInUse(): boolean {
    return this.#events !== null
  }

  /**
   * The relay's last error and the containers whose socket does not lead to meshd, for the doctor.
   */
  get observation(): StandaloneObservation {
    const detached = this.#detached.slice(0, maxReportedContainers)
    return { error: this.#error?.slice(0, 1024) ?? null, detached }
  }

  /** Takes over the containers of an earlier daemon. Never rejects. */
  async start(): Promise<void> {
    if (!existsSync(this.#mounts)) return
    this.#followEvents()
    await withTimeout(this.#deps.clock, startTimeoutMs, this.#loop.run(), () => {})
  }

  /** Stops watching. The relay keeps running, as the containers do. */
  [Symbol.dispose](): void {
    this.#isClosed = true
    this.#cancelTimer()
    this.#events?.close()
    this.#watch?.destroy()
  }

  /**
   * Returns the path that the engine is to mount in place of `source`, and starts the relay if
   * necessary. That is `source` itself unless it is the engine's or the daemon's socket, and also if
   * the engine cannot see the relay's folder.
   *
   * @throws Error if the relay does not start, or the engine does not respond.
   */
  async sourceFor(source: string, keepsEngineSocket: boolean): Promise<string> {
    if (!source.startsWith('/') || !this.#relay.replaces(source, keepsEngineSocket)) return source
    const link = join(this.#mounts, encodeURIComponent(source))
    return this.#queue.run(async () => {
      if (!(await this.#checkFolder())) return source
      this.#lastUsedMs = this.#deps.clock.monotonicMs()
      await this.#provide([link])
      this.#followEvents()
      this.#syncAfter(lingerMs)
      return link
    })
  }

  /** Restores the submitted sources in a JSON response of the engine. */
  asSubmitted(json: string): string {
    if (!this.isInUse) return json
    const [head = '', ...rests] = json.split(`"${this.#mounts}/%2F`)
    return head + rests.map((rest) => rest.replace(/^[^":\\]*/, sourceOfLink)).join('')
  }

  async #checkFolder(): Promise<boolean> {
    if (this.#isFolderUsable) return true
    try {
      this.#createFolder()
      const fallback = join(this.#folder, linkNames.fallback)
      this.#isFolderUsable = await canMount(this.#calls, fallback)
      if (!this.#isFolderUsable) this.#setError(`the engine does not see ${this.#folder}`)
    } catch (error) {
      if (isUnreachable(error)) throw error
      this.#setError(describeFault(error))
    }
    return this.#isFolderUsable
  }

  #createFolder(): void {
    mkdirSync(this.#mounts, { recursive: true, mode: 0o700 })
    setLink(join(this.#folder, linkNames.fallback), this.#dockerSocket)
    if (!existsSync(join(this.#folder, linkNames.current))) chooseSocket(this.#folder, 'fallback')
  }

  /** Makes the links lead to a running relay, and returns the identity of its socket. */
  async #provide(links: readonly string[]): Promise<string> {
    this.#createFolder()
    for (const link of links) setLink(link, join('..', linkNames.current))
    const identity = await this.#relay.ensure()
    chooseSocket(this.#folder, 'relay')
    this.#error = null
    if (this.#isClosed) return identity
    this.#watch ??= connect(join(this.#folder, linkNames.relay))
      .on('error', () => {})
      .once('close', () => {
        this.#watch = null
        void this.#loop.run()
      })
      .resume()
    return identity
  }

  #followEvents(): void {
    if (this.#isClosed) return
    const sync = (): void => void this.#loop.run()
    this.#events ??= new DockerEvents({
      ...this.#deps,
      client: this.#client,
      filters: { type: ['container'], event: ['create', 'start', 'die', 'destroy'] },
      onEvent: sync,
      onConnect: sync,
    })
  }

  #syncAfter(delayMs: number): void {
    this.#cancelTimer()
    if (this.#isClosed) return
    this.#cancelTimer = this.#deps.clock.after(delayMs, () => void this.#loop.run())
  }

  async #sync(): Promise<void> {
    if (this.#isClosed) return
    await this.#syncOnce().catch((error: unknown) => {
      const isEngineDown = isUnreachable(error) || !existsSync(this.#dockerSocket)
      if (!isEngineDown) this.#setError(describeFault(error))
      this.#syncAfter(retryMs)
    })
  }

  async #syncOnce(): Promise<void> {
    const all = await this.#calls.listContainers({ all: true })
    const linksOf = ({ Mounts }: ContainerInfo): string[] =>
      (Mounts ?? []).flatMap(({ Source }) =>
        Source && dirname(Source) === this.#mounts ? Source : [],
      )
    const users = all.filter((container) => linksOf(container).length > 0)
    for (const id of this.#restarts.keys()) {
      if (!users.some(({ Id }) => Id === id)) this.#restarts.delete(id)
    }
    if (users.length === 0) {
      this.#detached = []
      return this.#queue.run(() => this.#stopUnused())
    }

    const identity = await this.#queue.run(() => this.#provide(users.flatMap(linksOf)))
    const detached: string[] = []
    for (const { Id, Names, State } of users) {
      const container = Names.find((name) => name.lastIndexOf('/') === 0)?.slice(1) ?? Id
      if (State !== 'running' || (await this.#reattach(Id, container, identity))) continue
      detached.push(container)
      if (this.#detached.includes(container)) continue
      const message =
        'the Docker socket of a container does not lead to meshd until it is restarted'
      this.#deps.log.warn({ container }, message)
    }
    this.#detached = detached
  }

  async #stopUnused(): Promise<void> {
    const remainingMs = this.#lastUsedMs + lingerMs - this.#deps.clock.monotonicMs()
    if (remainingMs > 0) return this.#syncAfter(remainingMs)
    if (existsSync(this.#folder)) chooseSocket(this.#folder, 'fallback')
    await this.#relay.stop()
  }

  /**
   * Restarts a container that has another socket than the relay's, if its restart policy shows that
   * it may run again.
   *
   * @returns False if it keeps the other socket.
   */
  async #reattach(id: string, name: string, identity: string): Promise<boolean> {
    const earlier = this.#restarts.get(id)
    if (earlier?.isPending === true) return true

    const container = this.#client.docker.getContainer(id)
    const info = await this.#calls.inspectContainer(id)
    if (info?.State.Status !== 'running') return true
    const mountInfo = await readFile(`/proc/${info.State.Pid}/mountinfo`, 'utf8').catch(() => '')
    if (!hasOtherSocket(mountInfo, basename(await realpath(this.#dockerSocket)))) return true
    const policy = info.HostConfig.RestartPolicy?.Name || 'no'
    if (policy === 'no' || earlier?.identity === identity || this.#isClosed) return false

    const { log } = this.#deps
    log.info(
      { container: name },
      'restarting a container, so that its Docker socket leads to meshd',
    )
    const restart = { identity, isPending: true }
    this.#restarts.set(id, restart)
    void this.#calls
      .find((abortSignal) => container.restart({ abortSignal }), restartTimeoutMs)
      .catch((error: unknown) => {
        log.warn({ container: name, reason: describeFault(error) }, 'cannot restart a container')
      })
      .then(() => {
        restart.isPending = false
        return this.#loop.run()
      })
    return true
  }

  #setError(reason: string): void {
    if (reason !== this.#error) {
      this.#deps.log.warn({ reason }, 'the Docker socket of a container cannot lead to meshd')
    }
    this.#error = reason
  }
}

/** Turns a link's name, without its first `%2F`, into the start of a JSON string. */
const sourceOfLink = (name: string): string => JSON.stringify(`/${unescape(name)}`).slice(0, -1)

/**
 * Whether the mounts of a process show the socket of the engine or of a former relay, and not that of
 * the current one. It is false without evidence, as for a container in a virtual machine.
 *
 * @param mountInfo - Its fourth column is the mounted file, with `//deleted` once that is unlinked
 *   (proc_pid_mountinfo(5)).
 */
export function hasOtherSocket(mountInfo: string, engineSocketName: string): boolean {
  const roots = mountInfo.split('\n').map((line) => line.split(' ')[3] ?? '')
  if (roots.some((root) => basename(root) === linkNames.relay)) return false
  const names = roots.map((root) => basename(root.replace(/\/\/deleted$/, '')))
  return names.includes(linkNames.relay) || names.includes(engineSocketName)
}
