// Five nodes with the real planner, runners and lock rules, around a model of restic and of the network.
import assert from 'node:assert/strict'
import type { Duplex } from 'node:stream'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { silentLog as log } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { repositoryKind } from '#model/backup/repository.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { getBody } from '#model/catalog-object.ts'
import type { Repository } from '#node/backup/repository.ts'
import { RepositoryLocks, type ResticLock } from '#node/backup/restic-locks.ts'
import type { Restic } from '#node/backup/restic.ts'
import { BackupRunner } from '#node/backup/run/backup-runner.ts'
import { DataAccess } from '#node/data/access.ts'
import type { StreamService } from '#node/streams/node-streams.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'
import { decodeRunRecord } from '#wire/backup-record.ts'

/** The commands of the model, and their seconds. Half of a removal outlasts the fencing of its node. */
const seconds = { prepare: 2, upload: 20, confirm: 2, remove: 160, read: 10 }
export type Phase = keyof typeof seconds

/** The first three nodes are managers. */
const managers = [0, 1, 2]
export const worker = 3
export const store = 4
const downAfterMs = 15_000

/** `cut-off` reaches the target, but no other node. */
type Link = 'up' | 'silent' | 'cut-off' | 'off'

interface Daemon {
  readonly locks: RepositoryLocks
  readonly killed: AbortController
  isIdle?: StreamService
  isAlive: boolean
}

const never = new Promise<never>(() => {})
const fault = (code: 'interrupted' | 'locked'): MeshError =>
  new MeshError({ code: `backup/${code}`, reason: code })

/** One volume `data`, whose retention keeps one backup, on a `node:` target. */
export class BackupWorld {
  readonly cluster = new BackupCluster(['n1', 'n2', 'n3', 'n4', 'n5'])
  readonly clock = new FakeClock(settleMicrotasks)
  readonly violations: string[] = []
  /** By name, as the target has them. */
  readonly locks = new Map<string, ResticLock>()
  readonly snapshots = new Map<string, readonly string[]>()
  /** Called when a command is half done. */
  onPhase: (phase: Phase) => void = () => {}
  /** The manager through which a worker has gone last. */
  proxy = 1
  readonly #links: Link[] = ['up', 'up', 'up', 'up', 'up']
  readonly #absentSinceMs = new Map<number, number>()
  readonly #down = new Set<number>()
  readonly #daemons: Daemon[] = []
  /** What a node that is not in touch with the leader still sees. */
  readonly #staleCatalogs = new Map<number, CatalogReader>()
  readonly #records = new Map<string, readonly [at: number, key: string, value: Json]>()
  #count = 0

  constructor(home: number) {
    const { cluster } = this
    cluster.nowMs = this.clock.nowMs()
    for (const at of [worker, store]) {
      const id = cluster.node(at)
      const body = getBody(cluster.catalog, 'node', id) ?? assert.fail()
      const { claims } = cluster.catalog.get('node', id) ?? assert.fail()
      cluster.put('node', id, { ...body, Spec: { ...body.Spec, Role: 'worker' } }, claims)
    }
    cluster.addVolume('data', home)
    cluster.putService('db', ['data'], { 'mesh.backup.keep': 'last=1' })
    cluster.addTarget('offsite', { Address: 'node:n5', StoreNode: cluster.node(store) })
    for (const at of this.#links.keys()) this.#start(at)
    cluster.settle()
    this.clock.every(2000, () => this.#lead())
  }

  /** Gives the target another schedule. */
  async changeTarget(): Promise<void> {
    await this.clock.run(4000)
    const target = backupTargetByName(this.cluster.catalog, 'offsite')
    this.cluster.addTarget('offsite', { ...target, Schedule: '@weekly' })
  }

  /** Changes the link of a node for some time. `off` also ends its daemon. */
  disturb(at: number, link: Link, durationMs: number): void {
    this.#links[at] = link
    // The fencing must also hold with a short heartbeat, after which a node is down almost at once.
    this.#absentSinceMs.set(at, this.clock.monotonicMs() - (link === 'cut-off' ? downAfterMs : 0))
    this.#staleCatalogs.set(at, this.cluster.catalog)
    if (link === 'off') {
      this.#daemon(at).isAlive = false
      this.#daemon(at).killed.abort()
      for (const [id, [node]] of this.#records) if (node === at) this.#records.delete(id)
    }
    if (at === this.cluster.leader) this.elect()
    this.clock.after(durationMs, () => {
      this.#links[at] = 'up'
      this.#absentSinceMs.delete(at)
      this.#staleCatalogs.delete(at)
      if (link === 'off') this.#start(at)
    })
  }

  /** Makes another manager the leader. */
  elect(preferred?: number): void {
    const others = managers.filter((at) => at !== this.cluster.leader && this.#links[at] === 'up')
    this.cluster.leader = others.find((at) => at === preferred) ?? others[0] ?? assert.fail()
  }

  #daemon(at: number): Daemon {
    return this.#daemons[at] ?? assert.fail()
  }

  #lead(): void {
    const { cluster, clock } = this
    for (const at of this.#links.keys()) {
      const isDown = clock.monotonicMs() - (this.#absentSinceMs.get(at) ?? Infinity) >= downAfterMs
      if (isDown !== this.#down.has(at)) cluster.setNodeState(at, isDown ? 'down' : 'ready')
      this.#down[isDown ? 'add' : 'delete'](at)
      if (this.#links[at] !== 'up') continue
      const prefix = `${cluster.node(at)} `
      for (const id of cluster.records.keys()) if (id.startsWith(prefix)) cluster.records.delete(id)
    }
    for (const [at, key, value] of this.#records.values()) {
      const record = this.#links[at] === 'up' && decodeRunRecord(value)
      if (record) cluster.records.set(`${cluster.node(at)} ${key}`, record)
    }
    cluster.settle(clock.nowMs() - cluster.nowMs)
  }

  #start(at: number): void {
    const { cluster } = this
    const self = cluster.node(at)
    const whileAlive = (action: () => void) => (): void => {
      if (daemon.isAlive) action()
    }
    const clock: Clock = {
      nowMs: () => this.clock.nowMs(),
      monotonicMs: () => this.clock.monotonicMs(),
      after: (ms, action) => this.clock.after(ms, whileAlive(action)),
      every: (ms, action) => this.clock.every(ms, whileAlive(action)),
    }
    const catalog = (): CatalogReader => this.#staleCatalogs.get(at) ?? cluster.catalog
    const locks = new RepositoryLocks({
      node: {
        self,
        clusterId: 'ours',
        barrier: async () => assert.equal(this.#links[at], 'up'),
      },
      streams: {
        serve: (_, service) => {
          queueMicrotask(() => (daemon.isIdle = service))
          return new DisposableStack()
        },
        open: async (node: NodeId, _, params, signal) => {
          const to = cluster.mesh.nodeIds.indexOf(node)
          if (this.#links[to] !== 'up') await never
          await this.#daemon(to).isIdle?.({ peer: self, params, signal })
          return { destroy: () => true } as unknown as Duplex
        },
      },
      removeLocks: async (_, names) => names.forEach((name) => this.locks.delete(name)),
      catalog,
      clock,
      log,
    })
    const killed = new AbortController()
    const daemon: Daemon = { locks, killed, isAlive: true }
    this.#daemons[at] = daemon
    // The runner takes the volume for the cluster's state, whose backups need no files.
    const list = (kind: string) =>
      catalog()
        .list(kind)
        .map((object) => {
          const { Volume: _, ...body } = object.body as Record<string, Json>
          return kind === repositoryKind ? { ...object, body } : object
        })
    const publish = (key: string, value: Json): null => {
      for (const name of [key, key.replace('/state/', '/data/')]) {
        if (value === null) this.#records.delete(`${at} ${name}`)
        else if (daemon.isAlive) this.#records.set(`${at} ${name}`, [at, name, value])
      }
      return null
    }
    // oxlint-disable-next-line no-new -- Its constructor starts it.
    new BackupRunner({
      self,
      clusterId: 'ours',
      catalog: () => ({ list, get: () => undefined }) as unknown as CatalogReader,
      engine: null,
      access: new DataAccess(),
      taskAccess: () => never,
      state: {
        name: 'state',
        maxBytes: 1,
        encode: async () => [],
        check: () => {},
        saveImages: async () => {},
      },
      node: { isCurrent: true, watchCatalog: () => () => {}, publish },
      openFolder: (_, folder, signal) =>
        folder === 'cluster'
          ? idleRestic
          : this.#restic(at, AbortSignal.any([signal, killed.signal])),
      clock,
      log,
    })
  }

  #restic(at: number, signal: AbortSignal): Restic {
    const run = (phase: Phase, effect?: () => void) => this.#run(at, signal, phase, effect)
    const restic: Partial<Record<keyof Restic, unknown>> = {
      exists: () => run('prepare'),
      requireCapacity: () => run('prepare'),
      ensureFastKey: async () => {},
      prepare: async () => {
        const manager = await run('prepare')
        const files = { list: async () => [...this.locks.values()], unlock: () => assert.fail() }
        await this.#daemon(manager).locks.clear(repository, files)
      },
      backupBytes: async (_: string, __: unknown, tags: readonly string[]) => {
        const id = String(++this.#count).padStart(8, '0')
        await run('upload', () => this.snapshots.set(id, tags))
        return { id, bytes: 1 }
      },
      snapshots: async () => {
        await run('confirm')
        return Array.from(this.snapshots, ([id, tags]) => ({ id, tags, timeMs: 0 }))
      },
      forget: (ids: readonly string[]) =>
        run('remove', () => ids.forEach((id) => this.snapshots.delete(id))),
      readFile: async (id: string) => {
        await run('read')
        assert.ok(this.snapshots.has(id))
      },
    }
    return restic as Restic
  }

  /** Runs one command, with its effect at half of its time. Returns the manager that has reached the target. */
  async #run(at: number, signal: AbortSignal, phase: Phase, effect?: () => void) {
    const proxies = [this.proxy, ...managers].filter((it) => this.#links[it] === 'up')
    const manager = at === worker ? (this.proxy = proxies[0] ?? assert.fail()) : at
    const path = [at, manager, store]
    const daemons = path.map((it) => this.#daemon(it))
    const isCutOff = (it: number): boolean => it !== manager && this.#links[it] === 'cut-off'
    const isBroken = (): boolean => daemons.some((it) => !it.isAlive) || path.some(isCutOff)
    if (isBroken() || signal.aborted) throw fault('interrupted')
    const isExclusive = phase === 'remove'
    using lease = effect && (await this.#daemon(manager).locks.lease(repository))
    const name = `lock${++this.#count}`
    if (effect) {
      if ([...this.locks.values()].some((it) => isExclusive || it.isExclusive)) {
        throw fault('locked')
      }
      this.locks.set(name, {
        name,
        hostname: this.#daemon(at).locks.hostname,
        timeMs: this.clock.nowMs(),
        isExclusive,
      })
    }
    for (let left = seconds[phase]; left > 0;) {
      await sleep(this.clock, 1000)
      const isSilent = path.some((it) => this.#links[it] === 'silent')
      if (isBroken() || signal.aborted || lease?.signal.aborted) {
        // Only a proxy that has lost its worker still removes the lock.
        if (at === worker && [manager, store].every((it) => this.#links[it] === 'up')) {
          this.locks.delete(name)
        }
        throw fault('interrupted')
      }
      if (isSilent) continue
      if (effect && !this.locks.has(name)) this.violations.push(`${phase} ran without its lock`)
      if (--left !== seconds[phase] / 2) continue
      effect?.()
      this.onPhase(phase)
    }
    this.locks.delete(name)
    return manager
  }
}

const repository = { address: 'node:n5', name: 'data' } as Repository

/** The backups of the state are not under test, and never end. */
const idleRestic = { prepare: () => never } as unknown as Restic
