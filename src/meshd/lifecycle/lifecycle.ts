// Moves a daemon between its states: locked, in no cluster, a running member, and one that was stopped.

import { rm } from 'node:fs/promises'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import {
  alreadyMemberError,
  newClusterOf,
  type InitRequest,
  type JoinSwarmRequest,
} from '#api/cluster/join-request.ts'
import {
  inactiveApi,
  inactiveUpgrade,
  type InactiveNode,
  type InactiveState,
} from '#api/inactive-api.ts'
import { supersededError } from '#api/server/superseded-error.ts'
import type { AuditLog } from '#api/recorders/audit-log.ts'
import { unavailable } from '#api/server/api-error.ts'
import type { ApiDeps, MembershipCommands } from '#api/server/deps.ts'
import { LocalEngine } from '#api/server/local-engine.ts'
import { exposedToken } from '#manager/health/confinement-rules.ts'
import { sleep } from '#mesh/base/clock.ts'
import type { Log } from '#mesh/base/log.ts'
import { errorMessage, formatProblem, isFault, MeshError } from '#mesh/base/mesh-error.ts'
import { parseUnlockKey } from '#mesh/identity/keys.ts'
import { clearNodeState, loadNodeState } from '#mesh/node/node-state.ts'
import type { AutolockDisk } from '#mesh/storage/autolock-disk.ts'
import { askForSuccession } from '#mesh/transport/control/succession-client.ts'
import type { Succession } from '#mesh/wire/succession-message.ts'
import type { NewCluster } from '#model/cluster/mesh-policy.ts'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import type { DockerClient } from '#node/containers/docker/docker-client.ts'
import { StandaloneRelay } from '#node/containers/standalone/standalone-relay.ts'
import { removeSuccession } from '#node/succession/succession-files.ts'
import { findSuccessor } from '#node/succession/succession-watch.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { avoidSwarmPorts, requireEngine } from '../config/choose-runtime.ts'
import { parseConfig, type Config, type ConfigSources } from '../config/config.ts'
import {
  addressFlagsOf,
  loadSettings,
  saveStandbySettings,
  type SavedSettings,
} from '../config/saved-settings.ts'
import { explainToClient } from './explain-fault.ts'
import { joinFlags, requireSingleAddress } from './join-flags.ts'
import { OperatorSocket } from './operator-socket.ts'
import { removeLeftovers } from './remove-leftovers.ts'

/** One period in which the daemon runs as a member of a cluster. */
export interface NodeRun {
  readonly config: Config
  /** The settings of the previous start, or null on the first one. */
  readonly saved: SavedSettings | null
  /** The operator's choices, if this run creates a cluster. */
  readonly newCluster: NewCluster
  readonly wasLocked: boolean
  readonly socket: OperatorSocket
  readonly engine: ApiDeps['engine']
  readonly commands: MembershipCommands
  /** Resolves when a command needs the run to end. */
  readonly interrupted: Promise<'leave' | 'restart'>
  /** Must be called once the node serves its API. */
  readonly onStarted: (node: StartedMember) => void
}

/** What has become of a node's membership when it stops. A statement names the cluster that has taken over. */
export type NodeEnd = 'kept' | 'left' | 'removed' | Succession

interface StartedMember {
  readonly id: string
  /** Whether the cluster lists the node as ready. */
  readonly isReady: () => boolean
  readonly applyInitSettings: (request: InitRequest) => Promise<void>
}

/** The parts of the daemon that outlive a membership. */
export interface LifecycleDeps {
  readonly sources: ConfigSources
  readonly config: Config
  readonly name: string
  readonly runtime: 'docker' | 'process'
  readonly disk: AutolockDisk
  readonly audit: AuditLog
  readonly docker: DockerClient
  readonly log: Log
  /** Resolves when the daemon is asked to stop. */
  readonly stopped: Promise<unknown>
  /** Stops any ingress process that still runs. */
  readonly stopIngress: () => Promise<void>
  /** Runs the node until it stops, and returns what became of its membership. */
  readonly runNode: (run: NodeRun) => Promise<NodeEnd>
}

type Flags = ConfigSources['flags']

/** A start of the node that an API request waits for. */
interface Entry {
  readonly flags: Flags
  readonly newCluster?: NewCluster
  readonly started: PromiseWithResolvers<StartedMember>
}

/**
 * Overrides that turn off, for later runs of the node, the flags of `meshd up` that apply only to
 * its first start.
 */
const laterFlags: Flags = { join: null, forceNewCluster: false, resetSettings: false }

/** `swarm init` and `swarm join` wait this long for a ready node, and then succeed anyway. */
const readyTimeoutMs = 5000
const readyPollMs = 50

/** Runs the node whenever it has a cluster, and serves `inactiveApi` in between. */
export class Lifecycle implements AsyncDisposable {
  readonly #deps: LifecycleDeps
  readonly #engine: LocalEngine | null = null
  /**
   * The relay for stand-alone containers that mount the Docker socket. They keep it while the node
   * enters and leaves clusters.
   */
  readonly #relay: StandaloneRelay | null = null
  readonly #socket: OperatorSocket
  #state: InactiveState = 'pending'
  #baseFlags: Flags = {}
  #entry: Entry | null = null
  /** The pending `swarm leave`. */
  #left: PromiseWithResolvers<void> | null = null
  /** Ends the current wait or run. */
  #interrupt = Promise.withResolvers<'leave' | 'restart'>()
  /**
   * The running check of the machine for `meshctl doctor`. Concurrent requests share it, because it
   * binds the cluster ports.
   */
  #report: Promise<DoctorReport> | null = null
  /** The statement for which the node is stopped. */
  #succession: Succession | null = null
  #isEntering = false
  #wasLocked = false
  #isStopped = false

  constructor(deps: LifecycleDeps) {
    this.#deps = deps
    const { config, name, runtime, docker, log } = deps
    if (runtime === 'docker') {
      this.#relay = new StandaloneRelay(config, docker, { clock, log: log.child('containers') })
      this.#engine = new LocalEngine(config.dockerSocket, clock, this.#relay)
    }
    const node: InactiveNode = {
      name,
      runtime,
      version: productVersion,
      engine: this.#engine,
      state: () => this.#state,
      isStopping: () => this.#isStopped,
      unlock: (key) => this.#unlock(key),
      init: (request) => this.#exclusive(() => this.#init(request)),
      join: (request) => this.#exclusive(() => this.#join(request)),
      leave: () =>
        this.#state === 'locked' || this.#succession ? this.#leaveStopped() : this.#leave(),
      succession: () => this.#succession,
      recover: (request) => this.#recover(request),
      diagnose: () => (this.#report ??= this.#diagnose().finally(() => (this.#report = null))),
      audit: deps.audit,
    }
    const waiting = { request: inactiveApi(node), upgrade: inactiveUpgrade(node) }
    this.#socket = new OperatorSocket(config, waiting)
    void deps.stopped.then(() => (this.#isStopped = true))
  }

  /**
   * Runs the node, or waits for a command that starts it, until the daemon is to exit.
   *
   * @throws MeshError if the node cannot start, unless a request started it and gets the error.
   */
  async run(): Promise<void> {
    const { disk, config } = this.#deps
    this.#wasLocked = disk.isLocked
    await this.#checkTokenFile()
    await this.#relay?.start()
    let mayCreate = !config.standby || config.join !== null || config.forceNewCluster
    if (disk.isLocked) {
      await this.#wait('locked')
      mayCreate = false
      if (this.#left !== null) await this.#finishLeaving(this.#left)
    }
    while (!this.#isStopped) {
      const isMember = (await loadNodeState(disk)) !== null
      if (!isMember && !mayCreate && this.#entry === null) await this.#wait('inactive')
      if (this.#isStopped) return
      const outcome = await this.#runNode(isMember)
      mayCreate = false
      this.#baseFlags = laterFlags
      if (outcome === 'kept' && this.#entry === null) return
      this.#succession = typeof outcome === 'object' ? outcome : null
      const isStopped = outcome === 'removed' || this.#succession !== null
      if (isStopped && this.#left === null) await this.#wait('error')
      this.#succession = null
      if (this.#left !== null) await this.#finishLeaving(this.#left)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#engine?.close()
    this.#relay?.[Symbol.dispose]()
    await this.#socket[Symbol.asyncDispose]()
  }

  /**
   * Refuses to join with a token that other users can read. A member only warns: it no longer needs
   * the token, and must start after an unattended upgrade.
   */
  async #checkTokenFile(): Promise<void> {
    const { disk, config, log } = this.#deps
    if (config.exposedTokenFile === null) return
    const reason = formatProblem(exposedToken(config.exposedTokenFile))
    const isMember = disk.isLocked || (await loadNodeState(disk)) !== null
    if (!isMember) throw new MeshError({ code: 'config/invalid', reason })
    log.warn({}, reason)
  }

  async #wait(state: Exclude<InactiveState, 'pending'>): Promise<void> {
    const { config, log, stopped } = this.#deps
    // A request that is still trying other managers keeps its turn.
    if (state !== 'inactive' || !this.#isEntering) this.#state = state
    this.#interrupt = Promise.withResolvers()
    await this.#socket.open()
    const [level, message, command] = waitingMessages[state]
    const text = this.#succession ? formatProblem(supersededError(this.#succession).body) : message
    log[level]({ run: `meshctl -H unix://${config.socketPath} swarm ${command}` }, text)
    await Promise.race([this.#interrupt.promise, stopped])
    this.#state = 'pending'
  }

  async #runNode(isMember: boolean): Promise<NodeEnd | 'failed'> {
    const { log, runNode, runtime } = this.#deps
    const entry = this.#entry
    const given = await this.#configure(entry?.flags ?? {})
    const ports = isMember || runtime !== 'docker' ? {} : await avoidSwarmPorts(given.config)
    const { config, saved } = await this.#configure({ ...entry?.flags, ...ports })

    const succession = await this.#stopIfSuperseded(config)
    if (succession !== null) {
      this.#entry = null
      entry?.started.reject(supersededError(succession))
      return succession
    }

    let member: StartedMember | undefined
    this.#interrupt = Promise.withResolvers()
    try {
      const outcome = await runNode({
        config,
        saved,
        newCluster: entry?.newCluster ?? {},
        wasLocked: this.#wasLocked,
        socket: this.#socket,
        engine: { runtime, socketPath: this.#engine && config.dockerSocket, relay: this.#relay },
        commands: {
          leave: () => this.#leave(),
          recover: (request) => this.#recover(request),
          takeOver: (address) => this.#takeOver(address),
        },
        interrupted: this.#interrupt.promise,
        onStarted: (started) => {
          member = started
          this.#entry = null
          entry?.started.resolve(started)
        },
      })
      if (outcome !== 'removed' || config.standby) return outcome
      throw new MeshError({ code: 'daemon/removed', node: member?.id ?? '' })
    } catch (error) {
      if (member !== undefined) throw error

      // The cluster uses another data path port. Start again with that port.
      const { port } = isFault(error, 'join/data-path-port') ? error.fault : { port: undefined }
      if (typeof port === 'number' && port !== config.dataPathPort) {
        const flags = { ...entry?.flags, dataPathPort: String(port) }
        if (entry === null) this.#baseFlags = { ...this.#baseFlags, ...flags }
        else this.#entry = { ...entry, flags }
        return await this.#runNode(isMember)
      }

      // Only a failed recovery is followed by another start; the same start would fail again.
      if (entry === null || (isMember && !config.forceNewCluster)) throw error
      log.warn({ err: error }, 'cannot enter the cluster')
      if (!isMember) await this.#clearState()
      this.#entry = null
      entry.started.reject(error)
      return 'failed'
    }
  }

  /** Returns the statement that keeps this member from starting, and then ends what an earlier daemon has left running. */
  async #stopIfSuperseded({ forceNewCluster }: Config): Promise<Succession | null> {
    const { disk, log, stopIngress } = this.#deps
    const state = await loadNodeState(disk)
    if (state === null) return null
    const succession = await findSuccessor(state, forceNewCluster, {
      disk,
      log,
      clock,
      ask: (to, request) => askForSuccession(to, request, clock),
    })
    if (succession === null) return null

    await this.#removeLeftovers().catch((err: unknown) =>
      log.warn({ err }, 'cannot remove the tasks'),
    )
    await stopIngress()
    return succession
  }

  async #removeLeftovers(): Promise<void> {
    const node = (await loadSettings(this.#deps.disk))?.nodeId
    if (this.#engine !== null && node !== undefined) await removeLeftovers(this.#engine, node)
  }

  /**
   * Loads the saved settings, and parses the configuration with `flags` added.
   *
   * @throws MeshError `config/invalid`
   */
  async #configure(flags: Flags): Promise<Pick<NodeRun, 'config' | 'saved'>> {
    const { sources, disk } = this.#deps
    const saved = await loadSettings(disk)
    const allFlags = { ...sources.flags, ...this.#baseFlags, ...flags }
    return {
      saved,
      config: parseConfig({ ...sources, flags: allFlags, saved: saved?.flags ?? {} }),
    }
  }

  async #diagnose(): Promise<DoctorReport> {
    const { checkMachine } = await import('./check-machine.ts')
    const ports = this.#engine && (await avoidSwarmPorts((await this.#configure({})).config))
    return checkMachine((await this.#configure({ ...ports })).config, this.#engine)
  }

  /** Runs one `init` or `join` at a time. */
  async #exclusive(enter: () => Promise<StartedMember>): Promise<string> {
    if (this.#state !== 'inactive') throw alreadyMemberError()
    this.#state = 'pending'
    this.#isEntering = true
    try {
      return await waitUntilReady(await enter())
    } catch (error) {
      this.#state = 'inactive'
      throw explainToClient(error)
    } finally {
      this.#isEntering = false
    }
  }

  async #init(request: InitRequest): Promise<StartedMember> {
    const { DataPathPort, AutoLockManagers, Spec } = request
    const isLocked = AutoLockManagers === true || Spec?.EncryptionConfig?.AutoLockManagers === true
    const flags = {
      ...joinFlags(request, networkInterfaces()),
      ...(DataPathPort ? { dataPathPort: String(DataPathPort) } : {}),
      ...(isLocked && { autolock: true }),
    }
    const config = await this.#check(flags)
    if (config.advertiseAddr === null) requireSingleAddress(networkInterfaces())
    return this.#start({ flags, newCluster: await newClusterOf(request, clock) })
  }

  /** Joins a cluster. It tries the managers in order, until one responds. */
  async #join(request: JoinSwarmRequest): Promise<StartedMember> {
    const [address, ...others] = request.RemoteAddrs
    const target = `${request.JoinToken}@${address}`
    const flags = { ...joinFlags(request, networkInterfaces()), join: target, autolock: false }
    await this.#check(flags)
    return this.#start({ flags }).catch((error: unknown) => {
      if (others.length === 0 || !isFault(error, 'join/unreachable')) throw error
      return this.#join({ ...request, RemoteAddrs: others })
    })
  }

  async #recover(request: InitRequest): Promise<string> {
    try {
      const { availability: _, ...addresses } = joinFlags(request, networkInterfaces())
      const flags = { ...addresses, join: null, forceNewCluster: true }
      await this.#configure(flags)
      const member = await this.#start({ flags })
      await waitUntilReady(member)
      await member.applyInitSettings(request).catch((error: unknown) => {
        throw unavailable(
          'the cluster is recovered, but the settings of the request were not applied',
          errorMessage(error),
          'apply them with `meshctl swarm update`',
        )
      })
      return member.id
    } catch (error) {
      throw explainToClient(error)
    }
  }

  /** Keeps the addresses, because the lost cluster's nodes look for this one there. */
  async #takeOver(advertiseAddr: string): Promise<void> {
    const flags = { advertiseAddr, ...addressFlagsOf(await loadSettings(this.#deps.disk)) }
    await this.#leave()
    await this.#exclusive(() => this.#start({ flags: { ...flags, autolock: false } }))
  }

  async #check(flags: Flags): Promise<Config> {
    const { config } = await this.#configure(flags)
    if (this.#deps.runtime === 'docker') await requireEngine(config.dockerSocket)
    return config
  }

  #start(entry: Omit<Entry, 'started'>): Promise<StartedMember> {
    if (this.#entry !== null || this.#left !== null) throw busyError()
    const started = Promise.withResolvers<StartedMember>()
    this.#entry = { ...entry, started }
    this.#state = 'pending'
    this.#interrupt.resolve('restart')
    return started.promise
  }

  async #unlock(text: string): Promise<boolean> {
    const { disk, log } = this.#deps
    const key = parseUnlockKey(text)
    if (key === null || !disk.unlock(key)) {
      log.warn({}, 'rejected an invalid unlock key')
      return false
    }
    log.info({}, 'unlocked')
    await this.#start({ flags: {} })
    return true
  }

  async #leave(): Promise<void> {
    if (this.#entry !== null) throw busyError()
    this.#left ??= Promise.withResolvers()
    this.#interrupt.resolve('leave')
    await this.#left.promise
  }

  /**
   * Removes the containers of a node that is locked or has a successor, and leaves the cluster.
   * Its tasks cannot drain, because no agent runs.
   */
  async #leaveStopped(): Promise<void> {
    const state = this.#state
    this.#state = 'pending'
    try {
      await this.#removeLeftovers()
    } catch (error) {
      this.#state = state
      throw explainToClient(error)
    }
    await this.#leave()
  }

  /**
   * Completes `swarm leave`: saves standby settings, deletes the cluster state and stops the
   * ingress. The settings go first, because after a crash in between the daemon must not create a
   * cluster.
   */
  async #finishLeaving(left: PromiseWithResolvers<void>): Promise<void> {
    await saveStandbySettings(this.#deps.disk)
    await this.#clearState()
    await this.#deps.stopIngress()
    this.#baseFlags = laterFlags
    this.#left = null
    this.#state = 'inactive'
    left.resolve()
  }

  async #clearState(): Promise<void> {
    const { disk, config } = this.#deps
    await clearNodeState(disk)
    await disk.erase()
    await removeSuccession(disk)
    for (const folder of ['events', 'images', 'requests']) {
      await rm(join(config.dataDir, folder), { recursive: true, force: true })
    }
    this.#wasLocked = false
  }
}

/** By state: the log level, the message, and the `swarm` command that ends the wait. */
const waitingMessages = {
  inactive: ['info', 'this node is in no cluster; waiting for swarm init or swarm join', 'init'],
  locked: ['warn', 'this manager is locked; waiting for the unlock key', 'unlock'],
  error: ['error', 'this node was removed from its cluster; waiting for swarm leave', 'leave'],
} as const

const busyError = (): Error =>
  unavailable(
    'this node is already entering or leaving a swarm',
    undefined,
    'try again in a moment',
  )

async function waitUntilReady({ id, isReady }: StartedMember): Promise<string> {
  const deadlineMs = clock.monotonicMs() + readyTimeoutMs
  while (!isReady() && clock.monotonicMs() < deadlineMs) await sleep(clock, readyPollMs)
  return id
}
