import type { Mount } from '#model/container-spec.ts'
import type { MarkerProof, VolumeMarker, VolumeRecord } from '#model/observed.ts'
import { engineFault } from '#node/containers/engine-fault.ts'
import type { VolumeUser } from '#node/containers/engine-volumes.ts'
import type { LocalVolumes } from '#node/volumes/local-volumes.ts'

/** The content of a fake volume. `data` is empty if it has none. */
export interface FakeVolume {
  data: string
  marker?: VolumeMarker
  /** Absent for a marker without a secret. Its signature is not valid. */
  proof?: MarkerProof
}

/** In-memory `LocalVolumes`. Tests read and change `volumes`. */
export class FakeVolumes implements LocalVolumes {
  readonly volumes = new Map<string, FakeVolume>()
  /** The data that was set aside, in order. */
  readonly replaced: string[] = []
  readonly isInUse: (name: string) => boolean
  readonly #listeners = new Set<(name: string) => void>()
  #secrets = 0

  constructor(isInUse: (name: string) => boolean) {
    this.isInUse = isInUse
  }

  /** Returns a volume, and creates it if necessary, as the engine does for a mount. */
  ensure(name: string): FakeVolume {
    return this.volumes.getOrInsertComputed(name, () => ({ data: '' }))
  }

  /** Simulates `docker volume rm`. */
  remove(name: string): void {
    this.volumes.delete(name)
    for (const listener of this.#listeners) listener(name)
  }

  list(): Promise<readonly string[]> {
    return Promise.resolve([...this.volumes.keys()])
  }

  look(name: string): Promise<VolumeRecord> {
    const { data = '', ...marked } = this.volumes.get(name) ?? {}
    const exists = this.volumes.has(name)
    return Promise.resolve({ exists, hasData: data !== '', ...marked })
  }

  create({ Source = '' }: Mount): Promise<void> {
    this.ensure(Source)
    return Promise.resolve()
  }

  mark(name: string, marker: VolumeMarker): Promise<void> {
    const volume = this.volumes.get(name)
    if (volume === undefined) return Promise.reject(new Error(`ENOENT: ${name}`))
    volume.marker = marker
    volume.proof = { key: String(++this.#secrets).padStart(43, '0'), signature: '' }
    return Promise.resolve()
  }

  setAside(name: string): Promise<void> {
    if (this.isInUse(name)) return Promise.reject(engineFault('engine/refused', 'it is in use'))
    const volume = this.ensure(name)
    this.replaced.push(volume.data)
    volume.data = ''
    return Promise.resolve()
  }

  watch(listener: (name: string) => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }
}

/** Returns a running task of this node that writes to a volume, with `fields` changed. */
export const volumeUser = (fields: Partial<VolumeUser>): VolumeUser => ({
  id: 'c',
  name: 'db.1',
  taskId: 't',
  isOwnTask: true,
  isWriter: true,
  isPaused: false,
  isStarting: false,
  ...fields,
})
