import { appendFileSync } from 'node:fs'
import type { Daemon } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import type { UsageSample } from '#test/support/soak/growth.ts'
import { maxLogBytes, type Figures, type Usage, type UsageMeter } from '../memory/node-usage.ts'

/** Measures the nodes each minute, and appends each sample to a file as a line of JSON. */
export class UsageLog implements Disposable {
  readonly samples: UsageSample[] = []
  readonly #timer: NodeJS.Timeout

  constructor(meter: UsageMeter, daemons: readonly Daemon[], path: string) {
    const append = (entry: object): void => appendFileSync(path, `${JSON.stringify(entry)}\n`)
    const sample = async (minute: number): Promise<void> => {
      // A measurement fails if a short-lived process or file ends during it.
      const usage = await eventually(() => meter.measure(daemons), 40_000, 5000)
      this.samples.push({ minute, figures: figuresOf(usage) })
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

/** Returns the figures that must stay level. `docs/dev/soak.md` says why compiled code and logs do not. */
function figuresOf(usage: Usage): Figures {
  const figures: Figures = {}
  for (const kind of ['residentBytes', 'descriptors'] as const) {
    for (const [name, value] of Object.entries(usage[kind])) figures[`${kind} of ${name}`] = value
  }
  for (const [thread, bytes] of Object.entries(usage.heapBytes)) {
    figures[`heapBytes without code of ${thread}`] = bytes - (usage.codeBytes[thread] ?? 0)
  }
  for (const [node, bytes] of Object.entries(usage.otherBytes)) {
    const excessLogBytes = Math.max(0, (usage.logBytes[node] ?? 0) - maxLogBytes)
    figures[`dataBytes of ${node}`] = bytes + excessLogBytes
  }
  return figures
}
