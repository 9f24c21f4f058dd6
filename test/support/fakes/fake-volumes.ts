import type { Mount } from '#model/container-spec.ts'
import type { MarkerProof, VolumeMarker, VolumeRecord } from '#model/observed.ts'
import type { ForeignWriter } from '#model/volumes/foreign-writers.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { engineFault } from '#node/containers/engine-fault.ts'
import type { VolumeUser } from '#node/containers/engine-volumes.ts'
import type { LocalVolumes } from '#node/volumes/local-volumes.ts'

/** The content of a fake volume. `data` is empty if it has none. */
export interface FakeVolume {
  data: string
  marker?: VolumeMarker
  /** Absent for a marker without a secret. Its signature is not valid. */
  proof?: MarkerProof
  /** A transfer has written the marker. */
  isUnconfirmed?: true
}

/** In-memory `LocalVolumes`. Tests read and change `volumes`. */
export class FakeVolumes implements LocalVolumes {
  readonly volumes = new Map<string, FakeVolume>()
  /** The data that was set aside, in order. */
  readonly replaced: string[] = []
  /** By volume or path: the containers of others that write to it. */
  readonly foreignWriters = new Map<string, ForeignWriter[]>()
  readonly isInUse: (name: string) => boolean
  /** The markers whose data has been seen. */
  readonly #confirmed = new WeakSet<VolumeMarker>()
  /** By name: the content of a disk that is not mounted, and the marker beside it. */
  readonly #unmounted = new Map<string, FakeVolume>()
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

  /** Whether the marker of a volume names the folder that has its data. */
  isConfirmed(name: string): boolean {
    const marker = this.volumes.get(name)?.marker
    return marker !== undefined && this.#confirmed.has(marker)
  }

  /** Leaves the marker beside an empty mount point. It causes no event. */
  unmount(name: string): void {
    if (this.#hiddenOf(name) !== undefined) return
    const volume = this.ensure(name)
    this.#unmounted.set(name, { ...volume })
    volume.data = ''
  }

  /** Undoes `unmount`, unless the volume has got another marker since. */
  mount(name: string): void {
    const hidden = this.#hiddenOf(name)
    if (hidden !== undefined) this.ensure(name).data = hidden.data
    this.#unmounted.delete(name)
  }

  #hiddenOf(name: string): FakeVolume | undefined {
    const hidden = this.#unmounted.get(name)
    return hidden?.marker === this.volumes.get(name)?.marker ? hidden : undefined
  }

  /** Like `look`, at once. */
  recordOf(name: string): VolumeRecord {
    const { data = '', ...marked } = this.volumes.get(name) ?? {}
    const isOther = data === '' && this.#hiddenOf(name) !== undefined && this.isConfirmed(name)
    const record = { exists: this.volumes.has(name), hasData: data !== '', ...marked }
    return isOther ? { ...record, isOtherFolder: true } : record
  }

  list(): Promise<readonly string[]> {
    return Promise.resolve([...this.volumes.keys()])
  }

  listFolders(): Promise<readonly string[]> {
    return Promise.resolve([...this.volumes.keys()].filter(isKeptFolder))
  }

  look(name: string): Promise<VolumeRecord> {
    return Promise.resolve(this.recordOf(name))
  }

  foreignWritersOf(source: string): Promise<readonly ForeignWriter[]> {
    return Promise.resolve(this.foreignWriters.get(source) ?? [])
  }

  lacksPart(): Promise<boolean> {
    return Promise.resolve(false)
  }

  confirm(name: string): Promise<void> {
    const { marker, data } = this.volumes.get(name) ?? {}
    if (marker !== undefined && data) this.#confirmed.add(marker)
    return Promise.resolve()
  }

  create({ Source = '' }: Mount): Promise<void> {
    this.ensure(Source)
    return Promise.resolve()
  }

  mark(name: string, marker: VolumeMarker): Promise<void> {
    const volume = isKeptFolder(name) ? this.ensure(name) : this.volumes.get(name)
    if (volume === undefined) return Promise.reject(new Error(`ENOENT: ${name}`))
    volume.marker = marker
    delete volume.isUnconfirmed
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
  ...fields,
})
