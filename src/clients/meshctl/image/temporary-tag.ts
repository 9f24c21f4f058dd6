import { text } from 'node:stream/consumers'
import type { CliIo } from '../session/session.ts'
import type { CleanupScope } from './cleanup-scope.ts'
import { runDocker } from './local-docker.ts'

/**
 * A second name of a local image, which `docker push` needs and `docker build` gives. Disposal starts
 * its removal, and the scope waits for that removal, so the upload need not.
 */
export class TemporaryTag implements Disposable {
  readonly #io: CliIo
  readonly #scope: CleanupScope
  #remove: (() => Promise<unknown>) | null = null

  constructor(io: CliIo, scope: CleanupScope) {
    this.#io = io
    this.#scope = scope
  }

  /** Gives the image `id` the name. Call this or `adopt`, and at most once. */
  async add(id: string, name: string): Promise<void> {
    this.#scope.signal.throwIfAborted()
    const tagged = this.#run(name, ['image', 'tag', id, name])
    this.adopt(name, tagged)
    await tagged
  }

  /** Takes over the removal of a name that another command gives, unless that command fails. */
  adopt(name: string, tagged: Promise<unknown> = Promise.resolve()): void {
    const untag = () =>
      this.#run(name, ['image', 'rm', '--force', '--no-prune', name]).catch(() =>
        this.#io.err(`warning: a temporary tag is left; run \`docker image rm ${name}\`\n`),
      )

    let removed: Promise<unknown> | undefined
    this.#remove = () => (removed ??= tagged.then(untag, () => {}))
    this.#scope.defer(async () => {
      await this.#remove?.()
    })
  }

  /** Runs a command that Ctrl-C does not end, because it would then be unknown whether the tag exists. */
  #run(name: string, args: readonly string[]): Promise<string> {
    return runDocker(this.#io, { args, failure: `cannot change ${name}`, isDetached: true }, text)
  }

  [Symbol.dispose](): void {
    void this.#remove?.()
  }
}
