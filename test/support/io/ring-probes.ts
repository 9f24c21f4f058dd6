import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

export const tellingOf = (pid: number, thread: number): string => `slabs-${pid}-${thread}`
export const orderTo = (pid: number): string => `throw-${pid}`

/** Sees into the workers of every ingress that is started while it is there. */
export class RingProbes implements Disposable {
  readonly #folder = mkdtempSync(join(tmpdir(), 'ring-probes-'))

  constructor() {
    const probe = new URL('ring-probe.ts', import.meta.url)
    process.env['NODE_OPTIONS'] = `--import=${probe.href}`
    process.env['MESH_RING_PROBES'] = this.#folder
  }

  /** By worker that serves. */
  slabsInUse(pid: number): number[] {
    const names = readdirSync(this.#folder).filter((name) =>
      new RegExp(`^slabs-${pid}-\\d+$`).test(name),
    )
    return names.map((name) => Number(readFileSync(join(this.#folder, name), 'utf8')))
  }

  /** One of the workers, whichever comes first, dies of a bug. */
  throwIn(pid: number): void {
    writeFileSync(join(this.#folder, orderTo(pid)), '')
  }

  [Symbol.dispose](): void {
    delete process.env['NODE_OPTIONS']
    delete process.env['MESH_RING_PROBES']
    rmSync(this.#folder, { recursive: true, force: true })
  }
}
