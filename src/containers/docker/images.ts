import type Docker from 'dockerode'
import type { Clock } from '../../../mesh/base/clock.ts'
import type { Log } from '../../../mesh/base/log.ts'
import { isWhoami, whoamiImage } from '../../model/process-runtime.ts'
import { isImmutableImage } from '../../formats/image-reference.ts'
import type { CreateWatch } from '../container-engine.ts'
import type { DockerCalls } from './calls.ts'
import { becauseOf, engineFault, isUnreachable } from '../engine-fault.ts'
import { readJsonLines } from './json-lines.ts'
import { PullProgress } from './pull-progress.ts'
import { Silence } from './stall-timer.ts'
import { buildWhoamiImage, isWhoamiCurrent } from '../whoami/whoami-image.ts'

/** However well it goes. */
const transferTimeoutMs = 30 * 60_000

/** How long a transfer may go without progress. */
interface StallTimeouts {
  /** Until the registry has sent the manifest. */
  readonly responseMs: number
  /** Afterwards, while layers are downloaded and extracted. */
  readonly progressMs: number
}

const withoutLocalImage: StallTimeouts = { responseMs: 3 * 60_000, progressMs: 3 * 60_000 }
/**
 * Shorter, because the task could start at once. The engine's own timeouts are too long for that:
 * 25 s for a silent registry with the classic image store, over a minute with the containerd store.
 */
const withLocalImage: StallTimeouts = { responseMs: 10_000, progressMs: 60_000 }

export interface ImagePullOptions {
  readonly image: string
  readonly registryAuth: string | null
}

interface Transfer {
  readonly done: Promise<void>
  readonly controller: AbortController
  readonly watchers: Set<CreateWatch>
  /** True once the engine has resolved the reference to a manifest. */
  isResolved: boolean
}

interface TransferWatch extends CreateWatch {
  readonly resolved: () => void
}

/** Sees to it that an image is there before a container is made from it. */
export class DockerImages {
  readonly #docker: Docker
  readonly #calls: DockerCalls
  readonly #clock: Clock
  readonly #log: Log
  /** Two tasks that want the same image with the same rights wait for one transfer. */
  readonly #transfers = new Map<string, Transfer>()

  constructor(docker: Docker, calls: DockerCalls, { clock, log }: { clock: Clock; log: Log }) {
    this.#docker = docker
    this.#calls = calls
    this.#clock = clock
    this.#log = log
  }

  /**
   * Makes the image available, by Swarm's rules: a digest or an id is pulled only if it is missing.
   * A tag is pulled every time, and the local image is used if that pull fails.
   *
   * @throws MeshError `engine/image-missing` or `engine/registry-silent` if there is no local image
   *   and the pull fails; `engine/unreachable`; `engine/refused` if `watch.signal` aborts.
   */
  async ensure(wish: ImagePullOptions, watch: CreateWatch): Promise<void> {
    const transfer = this.#join(wish)
    // The tag may have been pushed again since a running pull resolved it.
    const mayBeStale = transfer.isResolved && !isImmutableImage(wish.image)
    await this.#await(transfer, watch)
    if (mayBeStale) await this.#await(this.#join(wish), watch)
  }

  async #await(transfer: Transfer, watch: CreateWatch): Promise<void> {
    transfer.watchers.add(watch)
    const leave = (): void => {
      transfer.watchers.delete(watch)
      if (transfer.watchers.size === 0) transfer.controller.abort()
    }
    const { promise: unwanted, reject } = Promise.withResolvers<never>()
    const giveUp = (): void => reject(engineFault('engine/refused', 'not wanted any more'))
    watch.signal.addEventListener('abort', giveUp, { once: true })
    try {
      if (watch.signal.aborted) giveUp()
      await Promise.race([transfer.done, unwanted])
    } finally {
      watch.signal.removeEventListener('abort', giveUp)
      leave()
    }
  }

  #join(wish: ImagePullOptions): Transfer {
    const key = `${wish.image} ${wish.registryAuth ?? ''}`
    const running = this.#transfers.get(key)
    if (running !== undefined && !running.controller.signal.aborted) return running
    const controller = new AbortController()
    const watchers = new Set<CreateWatch>()
    const tell = (text: string): void => {
      for (const { progress } of watchers) progress(text)
    }
    const resolved = (): void => void (transfer.isResolved = true)
    const done = this.#fetch(wish, { signal: controller.signal, progress: tell, resolved })
    const transfer: Transfer = { done, controller, watchers, isResolved: false }
    this.#transfers.set(key, transfer)
    const forget = (): void => {
      if (this.#transfers.get(key) === transfer) this.#transfers.delete(key)
    }
    // Whoever waits hears of the failure; when nobody does any more, nobody needs to.
    done.then(forget, forget)
    return transfer
  }

  async #fetch(wish: ImagePullOptions, watch: TransferWatch): Promise<void> {
    const { image } = wish
    const found = await this.#calls.find(() => this.#docker.getImage(encodeURI(image)).inspect())
    if (isWhoami(image)) {
      if (found === null || !isWhoamiCurrent(found.Config.Labels ?? {})) await this.#build(watch)
      return
    }
    if (found !== null && isImmutableImage(image)) return
    try {
      await this.#pull(wish, watch, found === null ? withoutLocalImage : withLocalImage)
    } catch (error) {
      if (isUnreachable(error)) throw error
      const reason = becauseOf(error)
      if (found === null) {
        const code = isPermanent(reason) ? 'engine/image-missing' : 'engine/registry-silent'
        throw engineFault(
          code,
          `No such image: ${image}, and it cannot be pulled: ${reason}`,
          error,
        )
      }
      this.#log.warn({ image, id: found.Id, reason }, 'pull failed, using the local image')
    }
  }

  #build(watch: TransferWatch): Promise<void> {
    this.#log.info({ image: whoamiImage }, 'building the built-in image')
    const progress = (): void => watch.progress('building the built-in image')
    return this.#transfer(
      (signal) => buildWhoamiImage(this.#docker, signal),
      { ...watch, progress, image: whoamiImage },
      withoutLocalImage,
    )
  }

  #pull(wish: ImagePullOptions, watch: TransferWatch, timeouts: StallTimeouts): Promise<void> {
    const { image, registryAuth } = wish
    this.#log.info({ image }, 'pulling')
    const auth = registryAuth === null ? {} : { authconfig: { base64: registryAuth } }
    return this.#transfer(
      (abortSignal) =>
        this.#docker.createImage({ fromImage: withTag(image), ...auth, abortSignal }),
      { ...watch, image },
      timeouts,
    )
  }

  /**
   * Follows the progress to its end: Docker says 200 first, and in it what went wrong. Whoever is
   * late here is the registry: the engine is not to blame.
   */
  async #transfer(
    begin: (signal: AbortSignal) => Promise<NodeJS.ReadableStream>,
    { signal: unwanted, progress, resolved, image }: TransferWatch & { readonly image: string },
    { responseMs, progressMs }: StallTimeouts,
  ): Promise<void> {
    const sums = new PullProgress(image)
    const late = new AbortController()
    const isLate = (because: string): void =>
      late.abort(engineFault('engine/registry-silent', because))
    using silence = new Silence({
      clock: this.#clock,
      limitMs: progressMs,
      goesOn: (seconds) => progress(`${sums.text}: no word for ${seconds} s`),
      tooLong: (seconds) => isLate(`no word for ${seconds} s`),
    })
    const endResponseLimit = this.#clock.after(responseMs, () =>
      isLate(`no response from the registry within ${responseMs / 1000} s`),
    )
    const endLimit = this.#clock.after(transferTimeoutMs, () =>
      isLate(`not done after ${transferTimeoutMs / 60_000} minutes`),
    )
    try {
      await this.#calls.until(late.signal, async (signal) => {
        const stream = await begin(AbortSignal.any([signal, unwanted]))
        for await (const line of readJsonLines(stream as AsyncIterable<Buffer>)) {
          endResponseLimit()
          resolved()
          if (typeof line['error'] === 'string') throw engineFault('engine/refused', line['error'])
          if (!sums.add(line)) continue
          silence.heard()
          progress(sums.text)
        }
      })
    } finally {
      endResponseLimit()
      endLimit()
    }
  }
}

/** Errors of a pull that a retry would only repeat. The engine reports most of them as status 500. */
const permanentErrors = [
  // Both image stores.
  /denied|unauthorized|no basic auth|invalid reference|no matching manifest|does not exist/i,
  // The classic store.
  /manifest unknown|name unknown|manifest for .* not found|not found: |HTTP 40[134] response/i,
  // The containerd store.
  /: not found$|: 403 Forbidden/,
]

const isPermanent = (reason: string): boolean => permanentErrors.some((each) => each.test(reason))

/** Without a tag Docker would pull all of them. */
export function withTag(image: string): string {
  const name = image.slice(image.lastIndexOf('/') + 1)
  return name.includes(':') || name.includes('@') ? image : `${image}:latest`
}
