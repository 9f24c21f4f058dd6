import type { Mount } from '#model/container-spec.ts'

/** A volume as the engine describes it. */
export interface EngineVolume {
  readonly driver: string
  readonly options: Readonly<Record<string, string>>
}

/** The named volumes of an engine. Every method fails as those of `ContainerEngine` do. */
export interface EngineVolumes {
  /** The directory that has the engine's `volumes` folder. */
  dataRoot(): Promise<string>
  /** The names of the local driver's volumes, without the anonymous ones. */
  list(): Promise<readonly string[]>
  /** Returns null if there is no such volume. */
  inspect(name: string): Promise<EngineVolume | null>
  /** Creates the volume of a mount, with its labels and options. An existing one is left as it is. */
  create(mount: Mount): Promise<void>
  /** Whether any running container mounts it, also one that is not a task. */
  isInUse(name: string): Promise<boolean>
  /** Calls `listener` when a volume may have been created or removed. Returns the way to stop. */
  watch(listener: (name: string) => void): () => void
}
