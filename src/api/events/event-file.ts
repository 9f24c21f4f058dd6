import { appendFile, mkdir, readFile, rename, stat } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import type { Log } from '../../../mesh/base/log.ts'
import { parseJsonObject } from '../server/decode.ts'
import type { EventStore, StoredEvent } from './event-log.ts'

const maxFileBytes = 4 * 1024 * 1024
/** Bounds memory while the disk is slow. Further events are not saved. */
const maxPendingEvents = 10_000
const mode = { directory: 0o700, file: 0o600 }

const storedEventSchema: z.ZodType<StoredEvent> = z.object({
  index: z.int(),
  event: z.object({
    Type: z.string(),
    Action: z.enum(['create', 'update', 'remove']),
    Actor: z.object({ ID: z.string(), Attributes: z.record(z.string(), z.string()) }),
    scope: z.literal('swarm'),
    time: z.number(),
    timeNano: z.number(),
  }),
})

/**
 * Saves recent events as JSON lines in `<dataDir>/events`, so that they survive a restart. When
 * `new.jsonl` is full, it replaces `old.jsonl`.
 */
export class EventFile implements EventStore, AsyncDisposable {
  /** The events that were on disk when the files were opened. */
  readonly past: readonly StoredEvent[]
  readonly #paths: Paths
  readonly #log: Log
  #pending: string[] = []
  #bytes: number
  #isFailing = false
  #flushing: Promise<void> | null = null

  private constructor(paths: Paths, past: readonly StoredEvent[], bytes: number, log: Log) {
    this.#paths = paths
    this.past = past
    this.#bytes = bytes
    this.#log = log
  }

  static async open(dataDir: string, log: Log): Promise<EventFile> {
    const directory = join(dataDir, 'events')
    await mkdir(directory, { recursive: true, mode: mode.directory })
    const paths = { old: join(directory, 'old.jsonl'), new: join(directory, 'new.jsonl') }
    const past = [...(await readEvents(paths.old)), ...(await readEvents(paths.new))]
    const bytes = (await stat(paths.new).catch(() => null))?.size ?? 0
    // Terminate a partial line that a crash may have left.
    if (bytes > 0) await appendFile(paths.new, '\n')
    return new EventFile(paths, past, bytes, log)
  }

  append(events: readonly StoredEvent[]): void {
    if (this.#pending.length >= maxPendingEvents) return
    this.#pending.push(...events.map((event) => `${JSON.stringify(event)}\n`))
    this.#flushing ??= this.#flush()
  }

  /** Waits until all appended events are written. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#flushing
  }

  async #flush(): Promise<void> {
    while (this.#pending.length > 0) {
      const text = this.#pending.splice(0).join('')
      try {
        if (this.#bytes > maxFileBytes) await this.#rotate()
        await appendFile(this.#paths.new, text, { mode: mode.file })
        this.#bytes += Buffer.byteLength(text)
        this.#isFailing = false
      } catch (error) {
        if (!this.#isFailing) this.#log.warn({ err: error }, 'cannot write events to disk')
        this.#isFailing = true
      }
    }
    this.#flushing = null
  }

  async #rotate(): Promise<void> {
    await rename(this.#paths.new, this.#paths.old)
    this.#bytes = 0
  }
}

interface Paths {
  readonly old: string
  readonly new: string
}

/** Skips invalid lines, such as the partial line of a crash. */
async function readEvents(path: string): Promise<StoredEvent[]> {
  const text = await readFile(path, 'utf8').catch(() => '')
  return text.split('\n').flatMap((line) => {
    const event = storedEventSchema.safeParse(parseJsonObject(line))
    return event.success ? [event.data] : []
  })
}
