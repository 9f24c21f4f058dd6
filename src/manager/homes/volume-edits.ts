import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange } from '#model/catalog-object.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { TaskView } from '#model/task.ts'
import {
  buildVolumeView,
  createVolume,
  updateVolume,
  volumeById,
  volumesNamed,
  volumesOf,
  type Volume,
  type VolumeView,
} from '#model/volumes/volume.ts'

/** A working copy of the catalog's volumes for one pass. Reads include the edits. */
export class VolumeEdits {
  readonly #catalog: CatalogReader
  readonly #edited = new Map<string, VolumeView>()
  readonly #removed: VolumeView[] = []
  readonly #created: VolumeView[] = []

  constructor(catalog: CatalogReader) {
    this.#catalog = catalog
  }

  get(id: string): VolumeView | undefined {
    return this.#edited.get(id) ?? volumeById(this.#catalog, id)
  }

  /** All volumes, oldest first. */
  all(): VolumeView[] {
    return [...volumesOf(this.#catalog), ...this.#created].map((volume) => this.#current(volume))
  }

  /** The volumes that this pass has created or changed. */
  edited(): VolumeView[] {
    return [...this.#edited.values()]
  }

  /** The volumes of one name, oldest first. */
  named(name: string): VolumeView[] {
    const created = this.#created.filter((volume) => volume.name === name)
    return [...volumesNamed(this.#catalog, name), ...created].map((one) => this.#current(one))
  }

  /** The kept volumes of an assigned task. */
  ofTask({ body }: TaskView): VolumeView[] {
    return (body.KeptVolumes ?? []).flatMap((id) => this.get(id) ?? [])
  }

  create(body: Volume, { random, nowMs }: { random: Random; nowMs: number }): VolumeView {
    const stamp = { id: generateId(random), version: 0, createdAtMs: nowMs, updatedAtMs: nowMs }
    const volume = buildVolumeView(stamp, body)
    this.#created.push(volume)
    this.#edited.set(volume.id, volume)
    return volume
  }

  replace(volume: VolumeView, body: Volume): VolumeView {
    if (jsonEqual(this.#current(volume).body, body)) return this.#current(volume)
    const after = buildVolumeView(volume, body)
    this.#edited.set(volume.id, after)
    return after
  }

  /** Deletes a stored volume, unless this pass has edited it. Call it last: reads do not show it. */
  remove(volume: VolumeView): void {
    if (this.#edited.has(volume.id)) return
    this.#removed.push(volume)
  }

  /** The differences to the catalog, each conditional on the version that was read. */
  changes(): Change[] {
    const writes = [...this.#edited.values()].map((volume) =>
      volume.version > 0 ? updateVolume(volume, volume.body) : createVolume(volume.id, volume.body),
    )
    const removals = this.#removed.map(({ id, version }) => deleteChange('volume', id, version))
    return [...writes, ...removals]
  }

  #current(volume: VolumeView): VolumeView {
    return this.#edited.get(volume.id) ?? volume
  }
}
