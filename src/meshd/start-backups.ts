import { join } from 'node:path'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Log } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { decodeSnapshot, encodeSnapshot, maxSnapshotBytes } from '#api/cluster/snapshot-file.ts'
import { stateFileName, takeSnapshot } from '#api/cluster/snapshot-file.ts'
import type { ApiDeps } from '#api/server/deps.ts'
import { grantedPassword } from '#model/backup/access.ts'
import { accessTo } from '#model/backup/planning/grants.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { managersOf } from '#model/node.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import { addFastKey, createRepository } from '#node/backup/fast-key.ts'
import { findSnapshot } from '#node/backup/target-session.ts'
import { removeRestoreScratch, saveImages } from '#node/backup/image-backups.ts'
import type { ClusterBlobs } from '#node/images/cluster-blobs.ts'
import { probeRepository, probeTargets } from '#node/backup/probe-targets.ts'
import { serveBackupProxy } from '#node/backup/proxy.ts'
import { repositoryPassword, throughManagers, toRepository } from '#node/backup/repository.ts'
import type { Repository } from '#node/backup/repository.ts'
import { interruption } from '#node/backup/restic-errors.ts'
import { RepositoryLocks } from '#node/backup/restic-locks.ts'
import { Restic } from '#node/backup/restic.ts'
import { BackupRunner, type BackupRunnerDeps } from '#node/backup/run/backup-runner.ts'
import { DockerVolumeEngine } from '#node/backup/run/volume-engine.ts'
import type { BackupStore } from '#node/backup/store.ts'
import { listFolders, removeLocks } from '#node/backup/target-session.ts'
import type { DockerClient } from '#node/containers/docker/docker-client.ts'
import { DataAccess } from '#node/data/access.ts'
import type { ClusterStore } from '#node/state/cluster-store.ts'
import type { NodeStreams } from '#node/streams/node-streams.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import type { Config } from './config/config.ts'
import type { RunningAgent } from './start-agent.ts'
import { RestorePointRunner } from '#node/restore-points/restore-point-runner.ts'

/** The settings and running parts of the daemon that backups need. */
export interface StartBackupsOptions {
  readonly config: Config
  readonly docker: DockerClient
  readonly node: MeshNode
  readonly store: ClusterStore
  readonly streams: NodeStreams
  readonly backupStore: BackupStore
  readonly blobs: ClusterBlobs
  readonly agent: Pick<RunningAgent, 'taskAccess' | 'pulls' | 'volumes' | 'refreshVolume'>
  /** The containers that a backup has paused. The agent's engine reads it. */
  readonly pausedForBackup: Set<string>
  readonly log: Log
}

/** This node's runner of backups, and its proxy. Disposal stops both, and thaws any paused task. */
export interface RunningBackups
  extends
    AsyncDisposable,
    Pick<
      ApiDeps,
      'taskAccess' | 'openRepository' | 'probeRepository' | 'listFolders' | 'probeTargets'
    >,
    Pick<BackupRunnerDeps, 'openFolder' | 'access'> {}

/** Starts to perform the backups and restore points that are assigned to this node, and to serve workers whenever it is a manager. */
export function startBackups(options: StartBackupsOptions): RunningBackups {
  const { config, docker: client, node, store, streams, pausedForBackup: paused } = options
  const { taskAccess, pulls, volumes } = options.agent
  const { dataDir } = config
  const { clusterId, self } = node
  const catalog = () => store.view.catalog
  const shared = {
    node,
    catalog,
    clock,
    access: new DataAccess(),
    log: options.log.child('backup'),
  }

  void removeRestoreScratch(options.blobs.store).catch((err: unknown) =>
    shared.log.warn({ err }, 'cannot delete what an interrupted recovery has left'),
  )

  const toStores = options.backupStore.shortcut(streams)
  const scope = new AsyncDisposableStack()
  const locks = scope.use(new RepositoryLocks({ ...shared, streams, removeLocks }))
  const open = (repository: Repository, signal: AbortSignal): Restic =>
    new Restic(repository, {
      cacheDir: join(dataDir, 'restic-cache'),
      signal,
      locks,
      addFastKey,
      createRepository,
      findSnapshot,
    })
  const openFolder: RunningBackups['openFolder'] = (target, folder, signal) =>
    open(reachFolder(options, target, folder), signal)

  const docker = { client, dataDir, cluster: clusterId, node: self, clock, paused, pulls }
  scope.use(serveBackupProxy({ ...shared, streams, locks, store: options.backupStore }))
  const engine = volumes === undefined ? null : new DockerVolumeEngine({ ...docker, volumes })
  const runner = new BackupRunner({
    ...shared,
    self,
    clusterId,
    taskAccess,
    openFolder,
    engine,
    state: {
      name: stateFileName,
      maxBytes: maxSnapshotBytes,
      encode: () =>
        encodeSnapshot(
          takeSnapshot(catalog(), { clusterId, takenAtMs: clock.nowMs() }, productVersion),
        ),
      check: (content) => void decodeSnapshot(content),
      saveImages: (restic, backup) => saveImages(restic, options.blobs, backup),
    },
  })
  scope.use(runner)

  if (engine !== null) {
    const log = options.log.child('restore-point')
    const onChanged = options.agent.refreshVolume
    scope.use(new RestorePointRunner({ ...shared, log, self, engine, onChanged }))
  }

  return {
    taskAccess,
    access: shared.access,
    openFolder,
    openRepository: (access, signal) => open(toRepository(access, toStores), signal),
    probeRepository: (access, signal) => probeRepository(toRepository(access, streams), signal),
    listFolders: (access, signal) => listFolders(toRepository(access, streams), signal),
    probeTargets: () => probeTargets(catalog(), streams, clock),
    [Symbol.asyncDispose]: () => scope.disposeAsync(),
  }
}

/**
 * Returns the restic repository for a folder of a backup target. Only a manager's catalog has the
 * target, so a worker goes through a manager.
 *
 * @throws MeshError if a worker has not been granted the folder.
 */
function reachFolder(
  { node, store, streams, backupStore }: StartBackupsOptions,
  target: string,
  folder: string,
): Repository {
  const { catalog, observed } = store.view
  const known = backupTargetByName(catalog, target)
  if (known) {
    const access = accessTo(catalog, known, folder, repositoryPassword)
    return toRepository(access, backupStore.shortcut(streams))
  }
  const password = grantedPassword(catalog, target, folder, node.self)
  if (password === undefined) {
    throw interruption(`this node has no access to ${folder} on ${target}`)
  }
  // Followers come first, so that the data does not slow the leader.
  const rank = (id: NodeId): number =>
    isPresent(presenceOf(observed, id)) ? Number(id === node.leader().leader) : 2
  const managers = managersOf(catalog).toSorted((left, right) => rank(left.id) - rank(right.id))
  return throughManagers({ target, folder, password }, managers, streams)
}
