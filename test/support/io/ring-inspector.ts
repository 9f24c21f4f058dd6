import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** The file in which a worker reports its slab count. */
export const slabCountFile = (pid: number, thread: number): string => `slabs-${pid}-${thread}`
/** The file whose presence makes one worker of the process throw. */
export const crashRequestFile = (pid: number): string => `throw-${pid}`

/** Inspects and crashes the workers of every ingress process that starts during its lifetime. */
export class RingInspector implements Disposable {
  readonly #folder = mkdtempSync(join(tmpdir(), 'ring-probes-'))

  constructor() {
    const probe = new URL('ring-inspector-preload.ts', import.meta.url)
    process.env['NODE_OPTIONS'] = `--import=${probe.href}`
    process.env['MESH_RING_PROBES'] = this.#folder
  }

  /** Returns one count for each worker that listens. */
  slabsInUse(pid: number): number[] {
    const names = readdirSync(this.#folder).filter((name) =>
      new RegExp(`^slabs-${pid}-\\d+$`).test(name),
    )
    return names.map((name) => Number(readFileSync(join(this.#folder, name), 'utf8')))
  }

  /** Makes one worker of the process throw an uncaught error. */
  crashWorker(pid: number): void {
    writeFileSync(join(this.#folder, crashRequestFile(pid)), '')
  }

  [Symbol.dispose](): void {
    delete process.env['NODE_OPTIONS']
    delete process.env['MESH_RING_PROBES']
    rmSync(this.#folder, { recursive: true, force: true })
  }
}
