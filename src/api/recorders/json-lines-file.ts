import { appendFile, mkdir, open, rename, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type * as z from 'zod'
import { parseJsonObject } from '#mesh/base/json.ts'

/**
 * Maximum number of lines that may wait to be written. It bounds memory while the disk is slow, and
 * further lines are not saved.
 */
const maxPendingLines = 10_000

/**
 * A bounded log of JSON objects in a directory of its own. When `new.jsonl` is full, it replaces
 * `old.jsonl`.
 */
export class JsonLinesFile {
  readonly #old: string
  readonly #new: string
  readonly #maxBytes: number
  readonly #onError: (error: unknown) => void
  #pending: string[] = []
  #bytes = 0
  #isFailing = false
  /** Resolves when all lines that were appended so far are written. */
  #written = Promise.resolve()

  private constructor(directory: string, maxBytes: number, onError: (error: unknown) => void) {
    this.#old = join(directory, 'old.jsonl')
    this.#new = join(directory, 'new.jsonl')
    this.#maxBytes = maxBytes
    this.#onError = onError
  }

  /**
   * Opens the log in `directory`, and creates the directory if necessary.
   *
   * @param maxBytes - The size limit of each of the two files.
   * @param onError - Called for the first of consecutive write errors.
   */
  static async open(
    directory: string,
    maxBytes: number,
    onError: (error: unknown) => void,
  ): Promise<JsonLinesFile> {
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const file = new JsonLinesFile(directory, maxBytes, onError)
    file.#bytes = (await stat(file.#new).catch(() => null))?.size ?? 0
    // Terminate a partial line that a crash may have left.
    if (file.#bytes > 0) await file.#write('\n')
    return file
  }

  /** Resolves when the objects and all earlier ones are written, or have failed. It never rejects. */
  append(objects: readonly object[]): Promise<void> {
    const isScheduled = this.#pending.length > 0
    if (objects.length === 0 || this.#pending.length >= maxPendingLines) return this.#written
    for (const object of objects) this.#pending.push(`${JSON.stringify(object)}\n`)
    if (!isScheduled) {
      this.#written = this.#written.then(() => this.#write(this.#pending.splice(0).join('')))
    }
    return this.#written
  }

  /** Yields the objects, oldest first. Skips invalid lines, such as the partial line of a crash. */
  async *read<T>(schema: z.ZodType<T>): AsyncGenerator<T> {
    await this.#written
    for (const path of [this.#old, this.#new]) {
      await using file = await open(path).catch(() => null)
      for await (const line of file?.readLines({ autoClose: false }) ?? []) {
        const parsed = schema.safeParse(parseJsonObject(line))
        if (parsed.success) yield parsed.data
      }
    }
  }

  async #write(text: string): Promise<void> {
    try {
      if (this.#bytes > this.#maxBytes) {
        this.#bytes = 0
        await rename(this.#new, this.#old)
      }
      await appendFile(this.#new, text, { mode: 0o600 })
      this.#bytes += Buffer.byteLength(text)
      this.#isFailing = false
    } catch (error) {
      if (!this.#isFailing) this.#onError(error)
      this.#isFailing = true
    }
  }
}
