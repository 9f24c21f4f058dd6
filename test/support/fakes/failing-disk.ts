import { MeshError } from '#mesh/base/mesh-error.ts'
import { MemoryDisk } from './memory-disk.ts'

/** Fails permanently after `writesLeft` replaces or removes, to simulate a crash at that point. */
export class FailingDisk extends MemoryDisk {
  writesLeft = Infinity

  override async replace(path: string, data: Uint8Array): Promise<void> {
    this.#countWrite(path)
    await super.replace(path, data)
  }

  override async remove(path: string): Promise<void> {
    this.#countWrite(path)
    await super.remove(path)
  }

  #countWrite(path: string): void {
    if (this.writesLeft-- <= 0) throw new MeshError({ code: 'storage/io', path })
  }
}
