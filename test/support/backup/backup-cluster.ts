// The catalog of a cluster with backups, in which a test plays the leader's loop and the nodes.
import assert from 'node:assert/strict'
import { planBackups } from '#manager/backup/planning/plan.ts'
import { withBackupRequest, withRequest } from '#manager/backup/planning/runs.ts'
import { backupReportsOf } from '#manager/backup/planning/status.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { maxTransactionBytes } from '#mesh/wire/transaction.ts'
import { backupSubjectsOf, putRepository } from '#model/backup/planning/coverage.ts'
import { planGrants } from '#model/backup/planning/grants.ts'
import { repositoriesOf, type BackupAction } from '#model/backup/repository.ts'
import type { BackupRepository } from '#model/backup/repository.ts'
import { runRecordKey, type RunRecord } from '#model/backup/run-record.ts'
import { targetKind, type BackupTarget } from '#model/backup/target.ts'
import { getBody, toJson } from '#model/catalog-object.ts'
import type { BackupReport } from '#model/responses/backups.ts'
import { createVolume, volumeById, type Volume } from '#model/volumes/volume.ts'
import type { Mount } from '#model/container-spec.ts'
import { FakeClock } from '../fakes/fake-clock.ts'
import { FakeMesh } from '../fakes/fake-mesh.ts'

const keyOf = ({ Volume, Mount, Name }: BackupRepository): string =>
  (Mount ? Volume?.Name : Volume?.ID) ?? Name

/** Nodes are given by index, 0 being the leader. Volumes and services have their name as their id. */
export class BackupCluster {
  nowMs = Date.parse('2030-03-05T10:00:00Z')
  /** The index of the leader. */
  leader = 0
  readonly mesh: FakeMesh
  /** By `NODE KEY`. */
  readonly records = new Map<string, RunRecord>()
  /** False while the nodes' records have not reached the leader. */
  hasRecords = true
  #runCount = 0

  /** @param nodes - The names of the nodes. Default: three. */
  constructor(nodes?: readonly string[]) {
    const clock = Object.assign(new FakeClock(), { nowMs: () => this.nowMs })
    this.mesh = new FakeMesh(clock, nodes)
    this.mesh.useDocker()
  }

  get catalog(): CatalogReader {
    return this.mesh.view().catalog
  }

  node(at: number): NodeId {
    return this.mesh.nodeIds[at] as NodeId
  }

  /** Creates or replaces an object. */
  put(kind: string, id: string, body: object, claims: readonly string[] = []): void {
    const object = { kind, id, claims, body: toJson(body) }
    const isNew = this.catalog.get(kind, id) === undefined
    this.#apply([isNew ? { kind: 'create', object } : { kind: 'update', object, ifVersion: null }])
  }

  remove(kind: string, id: string): void {
    this.#apply([{ kind: 'delete', ref: { kind, id }, ifVersion: null }])
  }

  addTarget(Name = 'offsite', fields: Partial<BackupTarget> = {}): void {
    const target = { Address: 's3:host/bucket', Schedule: '@daily', TimeZone: 'UTC' }
    this.put(targetKind, Name, { Name, ...target, Password: 'main-password', ...fields })
  }

  addVolume(Name: string, home: number, id = Name): void {
    this.#apply([createVolume(id, { Name, Home: this.node(home), Epoch: 1, Services: [] })])
  }

  changeVolume(id: string, fields: { [Field in keyof Volume]?: Volume[Field] | undefined }): void {
    const body = { ...volumeById(this.catalog, id)?.body, ...fields }
    this.put('volume', id, JSON.parse(JSON.stringify(body)) as object)
  }

  /** Creates or replaces a service that mounts each volume at `/NAME`; `NAME:ro` is read-only. */
  putService(Name: string, volumes: readonly string[], Labels: Record<string, string> = {}): void {
    const Mounts = volumes.map((text): Mount => {
      const [Source = '', mode] = text.split(':')
      const Type = Source.startsWith('/') ? 'bind' : 'volume'
      return { Type, Source, Target: `/${Source || 'anonymous'}`, ReadOnly: mode === 'ro' }
    })
    const TaskTemplate = { ContainerSpec: { Image: 'image', Env: ['TOKEN=hidden'], Mounts } }
    // A service may sleep only if a client can wake it.
    const EndpointSpec = { Ports: [{ TargetPort: 5432 }] }
    this.mesh.putService(Name, { Name, Labels, TaskTemplate, EndpointSpec })
  }

  /** Adds a running task on the home of a volume. */
  addTask(ServiceID: string, volume: string): void {
    const NodeID = volumeById(this.catalog, volume)?.home ?? assert.fail()
    this.mesh.putTask(`${ServiceID}-task`, ServiceID, { NodeID, KeptVolumes: [volume] })
  }

  /** Adds or replaces a task of a service on a node. It has the spec of its service. */
  putTask(ServiceID: string, at: number, State: 'running' | 'shutdown' = 'running'): void {
    const Timestamp = new Date(this.nowMs).toISOString()
    const state = { DesiredState: State, Status: { State, Timestamp }, RunningAt: Timestamp }
    this.mesh.putTask(`${ServiceID}-${at}`, ServiceID, { NodeID: this.node(at), ...state })
  }

  setNodeState(at: number, State: 'ready' | 'down'): void {
    const { claims } = this.catalog.get('node', this.node(at)) ?? assert.fail()
    const body = getBody(this.catalog, 'node', this.node(at))
    this.put('node', this.node(at), { ...body, Status: { ...body?.Status, State } }, claims)
  }

  /** Makes a backup or a trial restore of one volume due. */
  request(action: BackupAction, volume: string): void {
    const subjects = backupSubjectsOf(this.catalog).filter((it) => it.body.Volume?.Name === volume)
    this.#apply(subjects.flatMap((it) => putRepository(it, withRequest(it.body, action))))
    this.settle()
  }

  /** As a person's `meshctl backup run`, which retention spares and a pruning follows. */
  requestAsPerson(volume: string): void {
    const subjects = backupSubjectsOf(this.catalog).filter((it) => it.body.Volume?.Name === volume)
    this.#apply(subjects.flatMap((it) => putRepository(it, withBackupRequest(it.body))))
    this.settle()
  }

  /** The transactions of the leader's next pass. */
  plan(): Change[][] {
    const grants = planGrants(this.catalog, (password, name) => `${password.length}-${name}`)
    return [
      ...grants.map((it) => [it]),
      ...planBackups({
        catalog: this.catalog,
        leader: this.node(this.leader),
        nowMs: this.nowMs,
        leadsSinceMs: 0,
        recordOf: (node, key) => this.records.get(`${node} ${key}`),
        hasRecordsOf: () => this.hasRecords,
        newRunId: () => `run${++this.#runCount}`,
      }),
    ]
  }

  /** Lets time pass, and then the leader work until it has nothing to write. */
  settle(elapsedMs = 0): void {
    this.nowMs += elapsedMs
    for (let pass = 0; pass < 10; pass++) {
      const transactions = this.plan()
      if (transactions.length === 0) return
      for (const changes of transactions) this.#apply(changes)
    }
    assert.fail('the leader does not stop writing')
  }

  /** The repository of a volume, or with `cluster` that of the state. */
  repository(name: string, target = 'offsite'): BackupRepository {
    const matches = (it: BackupRepository) => keyOf(it) === name && it.Target === target
    return repositoriesOf(this.catalog).find(matches) ?? assert.fail(`${name} has no repository`)
  }

  report(name: string): BackupReport {
    const reports = backupReportsOf(this.catalog, this.nowMs)
    return reports.find((it) => keyOf(it) === name) ?? assert.fail()
  }

  /** `ACTION VOLUME` for each run of a volume. */
  get running(): string[] {
    return repositoriesOf(this.catalog).flatMap(({ Run, Volume }) =>
      Run && Volume ? `${Run.Action} ${Volume.Name}` : [],
    )
  }

  /** Lets the node of a run report on it. The default is a good backup, which a manager then confirms. */
  reportRun(name: string, record?: RunRecord, from?: NodeId): void {
    const body = this.repository(name)
    assert.ok(body.Run, `${name} has no run`)
    const good: RunRecord =
      body.Run.Action === 'backup' && body.Run.Pruning === undefined
        ? { Result: 'stored', ID: body.Run.ID, AtMs: this.nowMs }
        : { Result: 'succeeded' }
    this.records.set(`${from ?? body.Run.Node} ${runRecordKey(body.Run, body)}`, record ?? good)
    this.settle()
    if (record === undefined && this.repository(name).Run?.Pruning) this.reportRun(name)
  }

  #apply(changes: readonly Change[]): void {
    assert.ok(JSON.stringify(changes).length < maxTransactionBytes, 'Raft takes the transaction')
    if (changes.length > 0) assert.equal(this.mesh.apply(changes).kind, 'applied')
  }
}
