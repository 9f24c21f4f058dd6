import { InvariantError } from '#mesh/base/assert.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'
import { Consensus } from '#mesh/node/consensus/consensus.ts'
import { defaultMaxLogBytes } from '#mesh/node/consensus/snapshotter.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'
import { idOf, testPolicy } from '#test/mesh/node/consensus/consensus-cluster.ts'
import type { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { MemoryDisk, type TornTail } from '#test/support/fakes/memory-disk.ts'
import type { MemoryNetwork } from '#test/support/fakes/memory-network.ts'
import type { ReportViolation } from '../seed-search.ts'
import type { RaftChecker } from './checker.ts'
import { MachineClock } from './machine-clock.ts'

/** What a `RaftMachine` needs from the simulated world. */
export interface RaftMachineDeps {
  readonly clock: FakeClock
  readonly network: MemoryNetwork
  readonly random: Random
  readonly checker: RaftChecker
  readonly report: ReportViolation
  readonly snapshotEveryEntries: number
  readonly segmentBytes: number
  /** Returns the ids of all machines. */
  readonly peers: () => readonly NodeId[]
  /** Called after a save that overwrote entries. */
  readonly onTruncate: (machine: RaftMachine, truncation: Truncation) => void
  /** Called when the process ends because of an error. */
  readonly onEnded: (machine: RaftMachine) => void
}

/** A simulated machine: a persistent disk, and a `Consensus` process that can crash and restart. */
export class RaftMachine {
  readonly letter: string
  readonly #deps: RaftMachineDeps
  #incarnation = 1
  #id: NodeId
  #boot = 0
  #process: { readonly clock: MachineClock; readonly consensus: Consensus | null } | null = null
  disk = new MemoryDisk()
  /** The current sync latency. */
  syncMs = { min: 1, spread: 3 }
  clockRate = 1
  /** A disk fault was injected, so a storage error may legitimately end the process. */
  hasDiskFault = false
  /** The disk is unrecoverable, so the machine must rejoin as a new node. */
  isLost = false

  constructor(letter: string, deps: RaftMachineDeps) {
    this.letter = letter
    this.#deps = deps
    this.#id = idOf(this.name)
  }

  get name(): string {
    return `${this.letter}${this.#incarnation}`
  }

  get id(): NodeId {
    return this.#id
  }

  get isUp(): boolean {
    return this.#process !== null
  }

  get isPaused(): boolean {
    return this.#process?.clock.isPaused === true
  }

  /** Null while it is down or still opening its disk. */
  get consensus(): Consensus | null {
    return this.#process?.consensus ?? null
  }

  /** Runs `action` in the process once it is not paused. Does nothing if the process is down. */
  whenRunning(action: () => void): void {
    this.#process?.clock.whenRunning(action)
  }

  start(bootstrap?: (storage: RaftStorage, self: NodeId) => Promise<void>): void {
    if (this.#process !== null) return
    const boot = ++this.#boot
    const clock = new MachineClock(this.#deps.clock, (action) => this.#guard(boot, action))
    clock.setRate(this.clockRate)
    this.#process = { clock, consensus: null }
    this.disk.pace = (operation) => this.#pace(clock, operation === 'sync' ? 1 : 4)
    this.#run(boot, clock, bootstrap).catch((error: unknown) => this.#onFailure(boot, error))
  }

  async #run(
    boot: number,
    clock: MachineClock,
    bootstrap?: (storage: RaftStorage, self: NodeId) => Promise<void>,
  ): Promise<void> {
    const { segmentBytes, network, random, checker, snapshotEveryEntries } = this.#deps
    const { disk, id, name } = this
    const storage = await RaftStorage.open({ disk, log: silentLog, segmentBytes })
    if (bootstrap !== undefined) await bootstrap(storage, id)
    if (boot !== this.#boot) return
    checker.onStart(name, storage)
    watchSaves(storage, {
      name,
      checker,
      onTruncate: (truncation) => this.#deps.onTruncate(this, truncation),
    })
    // Break the connections that peers still have to the previous process.
    network.transport(id)?.breakLinks()
    const { transport } = network.attach(id, name)
    transport.setTargets(this.#deps.peers().map(targetOf))
    const consensus = new Consensus({
      self: id,
      policy: testPolicy,
      storage,
      transport,
      clock,
      random,
      log: silentLog,
      fatal: (error) => this.#onFailure(boot, error),
      snapshotEveryEntries,
      maxLogBytes: defaultMaxLogBytes,
    })
    this.#process = { clock, consensus }
    consensus.watchCatalog((delta) => checker.onApply(name, delta))
    consensus.watchLeader(({ isSelf, term }) => {
      if (isSelf) checker.onLeader(name, term)
    })
  }

  crash(how: 'refused' | 'silent', torn: TornTail): void {
    this.#end(how)
    this.disk.crash(torn)
  }

  async stopGracefully(): Promise<void> {
    const boot = this.#boot
    const { consensus } = this
    try {
      await consensus?.transferLeadership()
      if (boot !== this.#boot) return
      await consensus?.stop()
    } catch (error) {
      return this.#onFailure(boot, error)
    }
    if (boot === this.#boot) this.#end('refused')
  }

  pause(): void {
    this.#process?.clock.pause()
  }

  resume(): void {
    this.#process?.clock.resume()
  }

  setClockRate(rate: number): void {
    this.clockRate = rate
    this.#process?.clock.setRate(rate)
  }

  /** Gives the machine an empty disk and a new node id. */
  replace(): void {
    this.crash('refused', { bytes: 0 })
    this.disk = new MemoryDisk()
    this.#incarnation++
    this.#id = idOf(this.name)
    this.isLost = false
    this.hasDiskFault = false
  }

  #end(how: 'refused' | 'silent'): void {
    this.#boot++
    this.#process?.clock.end()
    this.#process = null
    this.#deps.network.crash(this.id, how)
  }

  #guard(boot: number, action: () => void): void {
    try {
      action()
    } catch (error) {
      this.#onFailure(boot, error)
    }
  }

  /** Only an injected disk fault may end a process. Any other failure is a violation. */
  #onFailure(boot: number, error: unknown): void {
    if (boot !== this.#boot) return
    const code = error instanceof MeshError ? error.fault.code : ''
    const isCorrupt = code === 'storage/corrupt'
    if (!this.hasDiskFault || !code.startsWith('storage/')) {
      const rule = error instanceof InvariantError ? 'no broken invariant' : 'no unexpected failure'
      this.#deps.report(rule, `${this.name}: ${String(error)}`)
    }
    this.isLost ||= isCorrupt
    this.crash('refused', { bytes: 0 })
    this.#deps.onEnded(this)
  }

  #pace(clock: MachineClock, factor: number): Promise<void> {
    const { min, spread } = this.syncMs
    const { random } = this.#deps
    // Add an occasional latency spike.
    const hiccupMs = random.below(25) === 0 ? random.below(80) : 0
    const delayMs = (min + random.below(spread)) * factor + hiccupMs
    return new Promise((resolve) => {
      clock.after(delayMs, resolve)
    })
  }
}

/** Returns the dial target of a node. */
export const targetOf = (
  node: NodeId,
): { readonly node: NodeId; readonly peerId: string; readonly address: string } => ({
  node,
  peerId: node,
  address: node,
})

/** `shortening`: fewer entries were written than removed, so stale ones remain on disk. */
type Truncation = 'overwrite' | 'shortening'

interface SaveWatch {
  readonly name: string
  readonly checker: RaftChecker
  readonly onTruncate: (truncation: Truncation) => void
}

/** Wraps `storage.save` so that the checker sees every save. */
function watchSaves(storage: RaftStorage, { name, checker, onTruncate }: SaveWatch): void {
  const save = storage.save.bind(storage)
  storage.save = async (ready) => {
    const lastBefore = storage.lastIndex()
    const isTruncating = (ready.entries[0]?.index ?? Infinity) <= lastBefore
    checker.beforeSave(name, ready)
    await save(ready)
    checker.afterSave(name, ready)
    if (isTruncating) onTruncate(storage.lastIndex() < lastBefore ? 'shortening' : 'overwrite')
  }
}
