import { join } from 'node:path'
import * as z from 'zod'
import type { Log } from '#mesh/base/log.ts'
import { JsonLinesFile } from './json-lines-file.ts'
import type { EventStore, StoredEvent } from './event-log.ts'

const maxFileBytes = 4 * 1024 * 1024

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

/** Saves recent events in `<dataDir>/events`, so that they survive a restart. */
export class EventFile implements EventStore, AsyncDisposable {
  readonly #file: JsonLinesFile

  private constructor(file: JsonLinesFile) {
    this.#file = file
  }

  static async open(dataDir: string, log: Log): Promise<EventFile> {
    const file = await JsonLinesFile.open(join(dataDir, 'events'), maxFileBytes, (err) =>
      log.warn({ err }, 'cannot write events to disk'),
    )
    return new EventFile(file)
  }

  /** Returns the saved events, oldest first. */
  read(): Promise<StoredEvent[]> {
    return Array.fromAsync(this.#file.read(storedEventSchema))
  }

  append(events: readonly StoredEvent[]): void {
    void this.#file.append(events)
  }

  /** Waits until all appended events are written. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#file.append([])
  }
}
