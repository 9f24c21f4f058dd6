// One piece of data on real folders, with the node's drivers around it. The engine and restic are fakes, and
// the caller takes the place of the leader.
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { silentLog as log } from '#mesh/base/log.ts'
import { toJson } from '#model/catalog-object.ts'
import type { RestorePointRecord, TransferRecord } from '#model/observed.ts'
import type { Transfer } from '#model/volumes/transfer.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { restoreMount } from '#node/backup/run/node-mounts.ts'
import type { BackupContext, RunItem } from '#node/backup/run/run-context.ts'
import { BackupCopies } from '#node/backup/run/backup-copies.ts'
import { stageVolumes } from '#node/backup/run/stage-volumes.ts'
import type { VolumeUser } from '#node/containers/engine-volumes.ts'
import { DataAccess } from '#node/data/access.ts'
import { RestorePointRunner } from '#node/restore-points/restore-point-runner.ts'
import { IncomingTransfer } from '#node/transfer/incoming-transfer.ts'
import type { TransferContext } from '#node/transfer/transfer-context.ts'
import { TransferSender } from '#node/transfer/transfer-sender.ts'
import { volumePaths, writeMarker } from '#node/volumes/volume-files.ts'
import { identifyData } from '#node/volumes/volume-folder.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { waitFor } from '../eventually.ts'
import { FakeCluster, idOf } from '../fakes/fake-cluster.ts'
import { StreamNetwork } from '../fakes/node-streams.ts'
import { shellIn } from './file-tree.ts'

/** Where the data is, and what the catalog and the engine know of it. */
export interface DataSiteOptions {
  /** The folder for the data roots `a` and `b`, and for the backup. */
  readonly base: string
  readonly name: string
  readonly live: string
  /** The mount options of the engine's volume. */
  readonly options?: Record<string, string>
  /** Further fields of the volume's body. */
  readonly body?: { readonly IsFile?: true; readonly ExcludedParts?: readonly string[] }
  /** It is a bind mount that a label includes, and has no volume in the catalog. */
  readonly isIncluded?: boolean
}

const { signal } = new AbortController()
/** Is added to the wall clock, so that a file counts as just changed for 0.1 s, and not for 2 s. */
const aheadMs = 1900
const backupSource = { Kind: 'backup', Target: 't', Repository: 'r', Snapshot: 's', TakenAt: '' }

/** Node a with one piece of data. Each operation rejects with the text that the node reports. */
export class DataSite implements AsyncDisposable {
  readonly #site: DataSiteOptions
  readonly #cluster = new FakeCluster()
  readonly #listeners = new Set<(delta: never) => void>()
  readonly #records = new Map<string, RestorePointRecord | null>()
  readonly #access = new DataAccess()
  #runner: RestorePointRunner | undefined
  #step = 0
  /** What the engine says of files that only the task sees. */
  hidden = ''
  /** The containers that mount the data. */
  users: Partial<VolumeUser>[] = []
  /** The stages that the last transfer has reported. */
  stages: string[] = []

  constructor(site: DataSiteOptions) {
    this.#site = site
    for (const node of ['a', 'b']) this.#cluster.addNode(node)
    this.#put('volume', 'v', {
      Name: site.name,
      Home: idOf('a'),
      Epoch: 1,
      Services: [],
      ...site.body,
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#runner?.[Symbol.asyncDispose]()
  }

  paths(node = 'a'): ReturnType<typeof volumePaths> {
    return volumePaths(join(this.#site.base, node), this.#site.name)
  }

  /** Writes the marker, as a home does once it has seen the data. */
  async mark(): Promise<void> {
    mkdirSync(this.paths().directory, { recursive: true })
    const folder = await identifyData(this.#site.live)
    await writeMarker(this.paths(), { id: 'v', epoch: 1 }, { folder })
  }

  /** Waits until no file counts as just changed. */
  settle(): Promise<void> {
    return sleep(2050 - aheadMs)
  }

  /** Keeps what restic would read, and returns the folder that has it. */
  async backUp(): Promise<string> {
    const { base, name, isIncluded } = this.#site
    await using scope = new AsyncDisposableStack()
    const subject = isIncluded ? { Mount: { Source: name, Node: idOf('a') } } : {}
    const item = { Name: name, Volume: { ID: 'v', Name: name }, Run: {}, ...subject } as RunItem
    const staged =
      (await stageVolumes([item], this.#backupContext(scope))).get(name) ?? assert.fail()
    if (staged instanceof Error) throw staged
    shellIn(base, `rm -rf backup; cp -a '${staged.parent}/${staged.name}' backup`)
    return join(base, 'backup')
  }

  /** Restores the last backup. */
  async restore(): Promise<void> {
    const { base, name, isIncluded } = this.#site
    if (!isIncluded) return this.#transfer('a', { Cause: 'restore', Source: backupSource as never })

    await using scope = new AsyncDisposableStack()
    const restic = {
      snapshots: async () => [{ id: 's', tags: [] }],
      prepareRestore: async () => {},
      sizeOf: async () => 0,
      restore: async (_: string, target: string) => shellIn(base, `cp -a backup '${target}/_data'`),
    }
    const context = { ...this.#backupContext(scope), open: () => restic as never }
    await restoreMount({} as RunItem, { ID: 'r', Into: name, Snapshot: 's' } as never, context)
  }

  /** Installs the volume on node b, and returns its folder there. The catalog keeps the home. */
  async move(): Promise<string> {
    mkdirSync(join(this.#site.base, 'b/volumes'), { recursive: true })
    await this.#transfer('b', { Cause: 'move', Source: { Kind: 'node' } })
    return this.paths('b').data
  }

  async makeRestorePoint(id = 'first'): Promise<void> {
    for (const phase of ['copying', 'finishing']) await this.enter(id, phase)
    this.putRestorePoint(id, 'ready')
  }

  /** Rolls back, and returns the folder that has the data that was replaced. */
  async rollBack(id = 'first'): Promise<string> {
    for (const phase of ['preparing', 'installing']) await this.enter(id, phase)
    this.putRestorePoint(id, 'restored')
    return join(this.paths().directory, `aside-${id}`)
  }

  removeRestorePoint(id: string): void {
    this.#cluster.apply([{ kind: 'delete', ref: { kind: 'restore-point', id }, ifVersion: null }])
    this.#notify()
  }

  /** Begins a phase of a restore point, and waits for the node's report. */
  async enter(id: string, phase: string): Promise<void> {
    this.#runner ??= new RestorePointRunner({
      ...this.#deps(),
      dataDir: this.#site.base,
      onChanged: () => {},
      node: {
        isCurrent: true,
        watchCatalog: (listener: never) => this.#watch(listener),
        publish: (key: string, value: never) => void this.#records.set(key, value),
      },
    } as never)
    this.putRestorePoint(id, phase)

    const record = () => this.#records.get(`restore-point/${id}`)
    await waitFor(`the report of ${phase}`, () => record()?.step === this.#step)
    const failure = record()?.error ?? record()?.refused?.['v']
    if (failure === undefined) return
    if (phase === 'copying') this.putRestorePoint(id, 'skipped')
    throw new Error(failure, { cause: record() })
  }

  putRestorePoint(Id: string, Phase: string): void {
    const { name: Name, body } = this.#site
    const Volumes = [{ ID: 'v', Name, Home: idOf('a'), Epoch: 1, ...body }]
    const Rollback = { Folder: `aside-${Id}` }
    this.#put('restore-point', Id, { Id, Volumes, Phase, Step: ++this.#step, Rollback })
  }

  async #transfer(to: string, fields: Pick<Transfer, 'Cause' | 'Source'>): Promise<void> {
    const volume = () => volumesOf(this.#cluster.catalog)[0] ?? assert.fail()
    const { body } = volume()
    const transfer = { Id: `t${++this.#step}`, To: idOf(to), StartedAt: '', ...fields }
    const enter = (Phase: Transfer['Phase']): void => {
      this.#cluster.apply([updateVolume(volume(), { ...body, Transfer: { ...transfer, Phase } })])
      this.#notify()
    }
    enter('copying')

    using network = new StreamNetwork()
    using _ = new TransferSender(await this.#transferContext('a', network))
    let record: Partial<TransferRecord> = {}
    const stages: string[] = (this.stages = [])
    await new IncomingTransfer({ ...transfer, Phase: 'copying' }, [volume()], {
      ...(await this.#transferContext(to, to === 'a' ? null : network)),
      signal,
      promisedBytes: () => 0,
      fillFromBackup: async ({ folder }) =>
        void shellIn(this.#site.base, `rmdir '${folder}'; cp -a backup '${folder}'`),
      report(change) {
        record = { ...record, ...change }
        if (change.stage) stages.push(change.stage)
        if (change.stage === 'copied') enter(to === 'a' ? 'installing' : 'stopping')
      },
    }).run()

    this.#cluster.apply([updateVolume(volume(), body)])
    this.#notify()
    if (record.stage !== 'installed') throw new Error(record.error)
  }

  async #transferContext(node: string, network: StreamNetwork | null): Promise<TransferContext> {
    const { clock, engine, access } = this.#deps(node)
    return {
      self: idOf(node),
      view: () => this.#cluster.view,
      watchView: (listener) => this.#watch(listener),
      streams: (await network?.add(idOf(node))) as never,
      engine: engine.volumes,
      pullImage: async () => {},
      onChanged: () => {},
      access,
      clock,
      log,
    }
  }

  #backupContext(scope: AsyncDisposableStack): BackupContext {
    const deps = this.#deps()
    return { ...deps, signal, scope, copies: new BackupCopies(deps.clock) } as never
  }

  #deps(node = 'a') {
    const { base, options = {} } = this.#site
    const volumes = {
      dataRoot: async () => join(base, node),
      inspect: async () => ({ driver: 'local', options, labels: {} }),
      create: async () => void mkdirSync(this.paths(node).data, { recursive: true }),
      remove: async () => {},
      findHiddenFiles: async () => (this.hidden ? { text: this.hidden } : null),
      usersOf: async () => this.users as VolumeUser[],
    }
    return {
      self: idOf(node),
      catalog: () => this.#cluster.catalog,
      engine: { volumes },
      access: this.#access,
      clock: { ...systemClock, nowMs: () => Date.now() + aheadMs },
      log,
    }
  }

  #put(kind: string, id: string, body: object): void {
    const object = { kind, id, claims: [], body: toJson(body) }
    const isNew = this.#cluster.catalog.get(kind, id) === undefined
    this.#cluster.apply([
      isNew ? { kind: 'create', object } : { kind: 'update', object, ifVersion: null },
    ])
    this.#notify()
  }

  #watch(listener: (delta: never) => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  #notify(): void {
    for (const listener of this.#listeners) listener({ reset: true } as never)
  }
}
