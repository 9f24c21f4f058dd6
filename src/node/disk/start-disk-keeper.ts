import type { ContainerEngine } from '../containers/container-engine.ts'
import { measureDisk } from '../volumes/measure-disk.ts'
import { DiskKeeper, type DiskKeeperDeps } from './disk-keeper.ts'
import { EngineCleaner, type EngineCleanerDeps } from './engine-cleaner.ts'
import type { EngineStorage } from './engine-storage.ts'

interface StartDiskKeeperOptions
  extends
    Omit<DiskKeeperDeps, 'engine' | 'measure'>,
    Pick<EngineCleanerDeps, 'node' | 'pulled' | 'catalog' | 'onSleeperLost'> {
  readonly engine: Pick<ContainerEngine, 'kind' | 'remove'>
  readonly storage: EngineStorage
}

/** Starts the watch over this node's disk space, and with Docker also the cleanups. */
export function startDiskKeeper(options: StartDiskKeeperOptions): DiskKeeper {
  const { engine, storage, pulled } = options
  const cleaner = new EngineCleaner({ ...options, removeContainer: (id) => engine.remove(id) })
  const keeper = new DiskKeeper({
    ...options,
    engine: engine.kind === 'docker' ? { storage, cleaner } : null,
    measure: measureDisk,
  })
  pulled.onPull = (outcome) => keeper.onPull(outcome)
  return keeper
}
