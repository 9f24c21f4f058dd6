import { join } from 'node:path'
import type { Log } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { decodeSnapshot, encodeSnapshot, maxSnapshotBytes } from '#api/cluster/snapshot-file.ts'
import { stateFileName, takeSnapshot } from '#api/cluster/snapshot-file.ts'
import { toRepository } from '#node/backup/repository.ts'
import { Restic } from '#node/backup/restic.ts'
import { BackupRunner, type BackupRunnerDeps } from '#node/backup/run/backup-runner.ts'
import { DockerVolumeEngine } from '#node/backup/run/volume-engine.ts'
import type { DockerClient } from '#node/containers/docker/docker-client.ts'
import type { ClusterStore } from '#node/state/cluster-store.ts'
import type { NodeStreams } from '#node/streams/node-streams.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import type { Config } from './config/config.ts'
import type { RunningAgent } from './start-agent.ts'

/** The settings and running parts of the daemon that backups need. */
export interface StartBackupsOptions {
  readonly config: Config
  readonly docker: DockerClient
  readonly node: MeshNode
  readonly store: ClusterStore
  readonly streams: NodeStreams
  readonly agent: Pick<RunningAgent, 'taskAccess' | 'pulls' | 'volumes'>
  /** The containers that a backup has paused. The agent's engine reads it. */
  readonly pausedForBackup: Set<string>
  readonly log: Log
}

/** This node's runner of backups. Disposal stops it, and thaws any paused task. */
export interface RunningBackups extends AsyncDisposable {
  readonly openRepository: BackupRunnerDeps['openRepository']
}

/** Starts to perform the backups that are assigned to this node. */
export function startBackups(options: StartBackupsOptions): RunningBackups {
  const { config, docker: client, node, store, pausedForBackup: paused } = options
  const { taskAccess, pulls, volumes } = options.agent
  const { dataDir } = config
  const { clusterId, self } = node
  const catalog = () => store.view.catalog
  const openRepository: RunningBackups['openRepository'] = (access, signal) =>
    new Restic(toRepository(access, options.streams), {
      cacheDir: join(dataDir, 'restic-cache'),
      signal,
    })
  const docker = { client, dataDir, cluster: clusterId, node: self, clock, paused, pulls }
  const runner = new BackupRunner({
    node,
    catalog,
    clock,
    log: options.log.child('backup'),
    self,
    clusterId,
    taskAccess,
    openRepository,
    engine: volumes === undefined ? null : new DockerVolumeEngine({ ...docker, volumes }),
    state: {
      name: stateFileName,
      maxBytes: maxSnapshotBytes,
      encode: () =>
        encodeSnapshot(
          takeSnapshot(catalog(), { clusterId, takenAtMs: clock.nowMs() }, productVersion),
        ),
      check: (content) => void decodeSnapshot(content),
    },
  })
  return Object.assign(runner, { openRepository })
}
