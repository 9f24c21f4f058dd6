import { appendFileSync } from 'node:fs'
import type { Daemon } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import type { UsageSample } from '#test/support/soak/growth.ts'
import type { UsageMeter } from '../memory/node-usage.ts'

/** Measures the nodes each minute, and appends each sample to a file as a line of JSON. */
export class UsageLog implements Disposable {
  readonly samples: UsageSample[] = []
  readonly #timer: NodeJS.Timeout

  constructor(meter: UsageMeter, daemons: readonly Daemon[], path: string) {
    const append = (entry: object): void => appendFileSync(path, `${JSON.stringify(entry)}\n`)
    const sample = async (minute: number): Promise<void> => {
      // A measurement fails if a short-lived process or file ends during it.
      const usage = await eventually(() => meter.measure(daemons), 40_000, 5000)
      const figures: Record<string, number> = {}
      for (const kind of ['heapBytes', 'residentBytes', 'descriptors'] as const) {
        for (const [name, value] of Object.entries(usage[kind])) {
          figures[`${kind} of ${name}`] = value
        }
      }
      for (const [node, bytes] of Object.entries(usage.otherBytes)) {
        figures[`dataBytes of ${node}`] = bytes + (usage.logBytes[node] ?? 0)
      }
      this.samples.push({ minute, figures })
      append({ minute, ...usage })
    }

    let minutes = 0
    this.#timer = setInterval(() => {
      const minute = ++minutes
      sample(minute).catch((error: unknown) => append({ minute, error: String(error) }))
    }, 60_000)
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer)
  }
}
