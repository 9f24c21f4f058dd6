type ProgressLine = Readonly<Record<string, unknown>>

const megabyte = 1_000_000
const doneStatuses = ['Pull complete', 'Already exists', 'Download complete']

/** Condenses Docker's per-layer progress messages into one line for the task status. */
export class PullProgress {
  readonly #image: string
  readonly #layers = new Map<string, { current: number; total: number; isDone: boolean }>()
  readonly #lastStates = new Map<string, string>()

  constructor(image: string) {
    this.#image = image
  }

  /**
   * Records one progress message.
   *
   * @returns False if the line repeats the previous one of its layer. The containerd image store
   *   sends such lines ten times a second, also while a download is stalled.
   */
  add({ id, status, progressDetail }: ProgressLine): boolean {
    if (typeof id !== 'string' || typeof status !== 'string') return true
    const state = JSON.stringify([status, progressDetail])
    if (this.#lastStates.get(id) === state) return false
    this.#lastStates.set(id, state)
    this.#updateLayer(id, status, progressDetail)
    return true
  }

  /** The progress as one line, such as `pulling app:1: 1 of 2 layers, 1.5 of 3.0 MB`. */
  get text(): string {
    const layers = [...this.#layers.values()]
    const total = sum(layers.map((layer) => layer.total))
    const done = layers.filter((layer) => layer.isDone).length
    const start = `pulling ${this.#image}`
    if (layers.length === 0) return start
    const parts = `${start}: ${done} of ${layers.length} layers`
    if (total === 0) return parts
    return `${parts}, ${formatMb(sum(layers.map((layer) => layer.current)))} of ${formatMb(total)} MB`
  }

  #updateLayer(id: string, status: string, detail: unknown): void {
    // The first line carries the tag as its id.
    if (status.startsWith('Pulling from') || status.startsWith('Digest')) return
    const before = this.#layers.get(id) ?? { current: 0, total: 0, isDone: false }
    const { current = before.current, total = before.total } =
      status === 'Downloading' ? byteCounts(detail) : {}
    const isDone = doneStatuses.includes(status)
    this.#layers.set(id, { current: isDone ? total : current, total, isDone })
  }
}

function byteCounts(detail: unknown): { current?: number; total?: number } {
  if (typeof detail !== 'object' || detail === null) return {}
  const { current, total } = detail as { current?: unknown; total?: unknown }
  return typeof current === 'number' && typeof total === 'number' ? { current, total } : {}
}

const sum = (values: readonly number[]): number => values.reduce((total, each) => total + each, 0)

const formatMb = (bytes: number): string => (bytes / megabyte).toFixed(1)
