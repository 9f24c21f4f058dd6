import { text } from 'node:stream/consumers'
import type { CliIo } from '../session/session.ts'
import type { CleanupScope } from './cleanup-scope.ts'
import { runDocker } from './local-docker.ts'

/**
 * A second name of a local image, which `docker push` needs. Disposal starts its removal, and the
 * scope waits for that removal, so the upload need not.
 */
export class TemporaryTag implements Disposable {
  readonly #io: CliIo
  readonly #scope: CleanupScope
  #remove: (() => Promise<unknown>) | null = null

  constructor(io: CliIo, scope: CleanupScope) {
    this.#io = io
    this.#scope = scope
  }

  /** Gives the image `id` the name. Call it at most once. */
  async add(id: string, name: string): Promise<void> {
    // If Ctrl-C ended these calls, it would be unknown whether the tag exists.
    const run = (...args: string[]) =>
      runDocker(this.#io, { args, failure: `cannot change ${name}`, isDetached: true }, text)
    const untag = () =>
      run('image', 'rm', '--force', '--no-prune', name).catch(() =>
        this.#io.err(`warning: a temporary tag is left; run \`docker image rm ${name}\`\n`),
      )

    this.#scope.signal.throwIfAborted()
    const tagged = run('image', 'tag', id, name)
    let removed: Promise<unknown> | undefined
    this.#remove = () => (removed ??= tagged.then(untag, () => {}))
    this.#scope.defer(async () => void (await this.#remove?.()))
    await tagged
  }

  [Symbol.dispose](): void {
    void this.#remove?.()
  }
}
