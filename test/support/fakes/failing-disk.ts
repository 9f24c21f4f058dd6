import { MeshError } from '../../../mesh/base/mesh-error.ts'
import { MemoryDisk } from './memory-disk.ts'

/** Fails for good after `left` files were replaced or removed, as a machine does that dies there. */
export class FailingDisk extends MemoryDisk {
  left = Infinity

  override async replace(path: string, data: Uint8Array): Promise<void> {
    this.#live(path)
    await super.replace(path, data)
  }

  override async remove(path: string): Promise<void> {
    this.#live(path)
    await super.remove(path)
  }

  #live(path: string): void {
    if (this.left-- <= 0) throw new MeshError({ code: 'storage/io', path })
  }
}
