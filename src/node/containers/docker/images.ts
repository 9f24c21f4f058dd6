import type Docker from 'dockerode'
import { afterRunning, Watchdog } from '#mesh/base/clock.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { asData, describeFault } from '#mesh/base/mesh-error.ts'
import { isWhoami, whoamiImage } from '#model/process-runtime.ts'
import { isImmutableImage } from '#model/formats/image-reference.ts'
import { withDefaultTag } from '#model/task-spec.ts'
import type { CreateObserver, PushedImages } from '../container-engine.ts'
import type { DockerdSettingsReader } from '../dockerd-settings.ts'
import { type DockerCalls, readJsonLines } from './calls.ts'
import { engineFault, isUnreachable } from '../engine-fault.ts'
import { trustLoopback } from './loopback-trust.ts'
import { PullProgress } from './pull-progress.ts'
import { buildWhoamiImage, isWhoamiCurrent } from '../whoami/whoami-image.ts'

/** Upper bound of a pull, even if it keeps making progress. */
const transferTimeoutMs = 30 * 60_000
const stallCheckMs = 5_000

/** How long a transfer may go without progress. */
interface StallTimeouts {
  /** Longest wait until the registry has sent the manifest. */
  readonly responseMs: number
  /** Longest time without progress while layers are downloaded and extracted. */
  readonly progressMs: number
}

const withoutLocalImage: StallTimeouts = { responseMs: 3 * 60_000, progressMs: 3 * 60_000 }
/**
 * The stall timeouts of a pull when the engine already has the image. They are shorter, because the
 * task could start at once. The engine's own timeouts are too long for that: 25 s for a silent
 * registry with the classic image store, over a minute with the containerd store.
 */
const withLocalImage: StallTimeouts = { responseMs: 10_000, progressMs: 60_000 }

/** An image reference, and the `X-Registry-Auth` value to pull it with. */
export interface ImagePullOptions {
  readonly image: string
  readonly registryAuth: string | null
  readonly prefersLocalImage?: boolean
  /** Runs before each pull, and can fail it. */
  readonly beforePull?: () => Promise<void>
}

/** Records which images meshd pulled, so that it can remove them later. */
export interface PullTracker {
  /** Resolves when the removal of an image that is in progress has ended. */
  afterRemoval(): Promise<void>
  /**
   * Runs `pull`, records the image that it brought, and settles as `pull` does.
   *
   * @param localId - The image that `reference` named on the engine before, if any.
   */
  track(reference: string, localId: string | null, pull: () => Promise<void>): Promise<void>
}

export interface DockerImagesDeps extends DriverDeps {
  /** Records the images that are pulled. Without it, no pulled image is ever removed. */
  readonly pulls?: PullTracker | undefined
  readonly pushed?: PushedImages | undefined
  readonly dockerd?: Pick<DockerdSettingsReader, 'root'> | undefined
}

/** A pull or a build in progress, shared by all tasks that wait for it. */
interface Transfer {
  readonly done: Promise<void>
  readonly controller: AbortController
  readonly observers: Set<CreateObserver>
  /** True once the engine has resolved the reference to a manifest. */
  isResolved: boolean
}

interface TransferObserver extends CreateObserver {
  readonly onResolved: () => void
}

/** Makes images available on the engine: pulls them, or builds the built-in image. */
export class DockerImages {
  readonly #docker: Docker
  readonly #calls: DockerCalls
  readonly #deps: DockerImagesDeps
  /**
   * The pulls and builds in progress, by image and credentials. Tasks share a transfer only if both
   * are equal.
   */
  readonly #transfers = new Map<string, Transfer>()

  constructor(calls: DockerCalls, deps: DockerImagesDeps) {
    this.#docker = calls.docker
    this.#calls = calls
    this.#deps = deps
  }

  /**
   * Makes the image available, by Swarm's rules: a digest or an id is pulled only if it is missing.
   * A tag is pulled every time, and the local image is used if that pull fails.
   *
   * @returns The reference under which the engine has it. It differs for a pushed image.
   * @throws MeshError `engine/image-missing` or `engine/registry-silent` if there is no local image
   *   and the pull fails; `engine/unreachable`; `engine/refused` if `observer.signal` aborts.
   */
  async ensure(options: ImagePullOptions, observer: CreateObserver): Promise<string> {
    const { image } = options
    const pushed = await this.#deps.pushed?.locate(image)
    if (!pushed) return this.#ensure(options, observer).then(() => image)
    const { local, registryAuth } = pushed
    const onProgress = (text: string): void =>
      observer.onProgress(text.replace(local, image.replace(/@.*/, '')))
    const beforePull = () => trustLoopback(pushed, this.#calls, this.#deps.dockerd)
    try {
      await this.#ensure(
        { image: local, registryAuth, beforePull },
        { signal: observer.signal, onProgress },
      )
      return local
    } catch (error) {
      if (isUnreachable(error) || observer.signal.aborted) throw error
      // Another attempt may reach another manager.
      const reason = pushed.failure() ?? describeFault((error as Error).cause ?? error)
      const message = `No such image: ${image}, and it cannot be pulled from the managers: ${reason}`
      throw engineFault('engine/registry-silent', message, error)
    }
  }

  /**
   * Returns the ports that an image exposes, or null if the engine lacks the image. With `pull`, it
   * pulls the image first.
   *
   * @throws MeshError as `ensure` does.
   */
  async exposedPorts(
    image: string,
    pull?: Pick<ImagePullOptions, 'registryAuth'> & Pick<CreateObserver, 'signal'>,
  ): Promise<string[] | null> {
    const local = pull
      ? await this.ensure({ image, ...pull }, { signal: pull.signal, onProgress: () => {} })
      : ((await this.#deps.pushed?.locate(image))?.local ?? image)
    const found = await this.#inspect(local)
    return found && Object.keys(found.Config?.ExposedPorts ?? {})
  }

  /** Returns the labels that a container inherits from an image that `ensure` has returned. */
  async labelsOf(local: string): Promise<Readonly<Record<string, string>>> {
    return (await this.#inspect(local))?.Config?.Labels ?? {}
  }

  #inspect(local: string): Promise<Docker.ImageInspectInfo | null> {
    return this.#calls.find(() => this.#docker.getImage(encodeURI(local)).inspect())
  }

  async #ensure(options: ImagePullOptions, observer: CreateObserver): Promise<void> {
    const transfer = this.#join(options)
    // The tag may have been pushed again since a running pull resolved it.
    const mayBeStale = transfer.isResolved && !isImmutableImage(options.image)
    await this.#waitFor(transfer, observer)
    if (mayBeStale) await this.#waitFor(this.#join(options), observer)
  }

  async #waitFor(transfer: Transfer, observer: CreateObserver): Promise<void> {
    transfer.observers.add(observer)
    const { promise: cancelled, reject } = Promise.withResolvers<never>()
    const cancel = (): void => reject(engineFault('engine/refused', 'the image pull was cancelled'))
    observer.signal.addEventListener('abort', cancel, { once: true })
    try {
      if (observer.signal.aborted) cancel()
      await Promise.race([transfer.done, cancelled])
    } finally {
      observer.signal.removeEventListener('abort', cancel)
      transfer.observers.delete(observer)
      if (transfer.observers.size === 0) transfer.controller.abort()
    }
  }

  /** Returns the transfer in progress for these options, or starts one. */
  #join(options: ImagePullOptions): Transfer {
    const key = `${options.image} ${options.registryAuth ?? ''}`
    const running = this.#transfers.get(key)
    if (running !== undefined && !running.controller.signal.aborted) return running
    const controller = new AbortController()
    const observers = new Set<CreateObserver>()
    const done = this.#fetch(options, {
      signal: controller.signal,
      onProgress: (text) => observers.forEach(({ onProgress }) => onProgress(text)),
      onResolved: () => void (transfer.isResolved = true),
    })
    const transfer: Transfer = { done, controller, observers, isResolved: false }
    this.#transfers.set(key, transfer)
    const unregister = (): void => {
      if (this.#transfers.get(key) === transfer) this.#transfers.delete(key)
    }
    // This also handles the rejection, in case no task waits any more.
    done.then(unregister, unregister)
    return transfer
  }

  async #fetch(options: ImagePullOptions, observer: TransferObserver): Promise<void> {
    const { image } = options
    await this.#deps.pulls?.afterRemoval()
    const found = await this.#inspect(image)
    if (isWhoami(image)) {
      if (found === null || !isWhoamiCurrent(found.Config.Labels ?? {})) await this.#build(observer)
      return
    }
    if (found !== null && (isImmutableImage(image) || options.prefersLocalImage)) return
    const pull = () =>
      this.#pull(options, observer, found === null ? withoutLocalImage : withLocalImage)
    try {
      await (this.#deps.pulls?.track(image, found?.Id ?? null, pull) ?? pull())
    } catch (error) {
      if (isUnreachable(error)) throw error
      const reason = describeFault(error)
      if (found === null) {
        const code = isPermanent(reason) ? 'engine/image-missing' : 'engine/registry-silent'
        const message = `No such image: ${image}, and it cannot be pulled: ${reason}`
        throw engineFault(code, message, error)
      }
      this.#deps.log.warn({ image, id: found.Id, reason }, 'pull failed, using the local image')
    }
  }

  #build(observer: TransferObserver): Promise<void> {
    this.#deps.log.info({ image: whoamiImage }, 'building the built-in image')
    const onProgress = (): void => observer.onProgress('building the built-in image')
    const request = (signal: AbortSignal) => buildWhoamiImage(this.#docker, signal)
    return this.#transfer(whoamiImage, request, { ...observer, onProgress }, withoutLocalImage)
  }

  async #pull(
    { image, registryAuth, beforePull }: ImagePullOptions,
    observer: TransferObserver,
    timeouts: StallTimeouts,
  ): Promise<void> {
    await beforePull?.()
    this.#deps.log.info({ image }, 'pulling image')
    const auth = registryAuth === null ? {} : { authconfig: { base64: registryAuth } }
    const request = (abortSignal: AbortSignal) =>
      // Without a tag, Docker would pull every tag.
      this.#docker.createImage({ fromImage: withDefaultTag(image), ...auth, abortSignal })
    return this.#transfer(image, request, observer, timeouts)
  }

  /**
   * Reads a progress stream to its end. Docker responds with 200 first and reports errors in the
   * stream. A timeout is attributed to the registry, so that the engine stays healthy.
   */
  async #transfer(
    image: string,
    request: (signal: AbortSignal) => Promise<NodeJS.ReadableStream>,
    { signal: cancelled, onProgress, onResolved }: TransferObserver,
    { responseMs, progressMs }: StallTimeouts,
  ): Promise<void> {
    const summary = new PullProgress(image)
    const deadline = new AbortController()
    const timeOut = (reason: string): void =>
      deadline.abort(engineFault('engine/registry-silent', reason))
    using watchdog = new Watchdog(this.#deps.clock, stallCheckMs, (silentMs) => {
      const stalled = `no progress for ${silentMs / 1000} s`
      if (silentMs >= progressMs) timeOut(stalled)
      else if (silentMs > 0) onProgress(`${summary.text}: ${stalled}`)
    })
    const cancelResponseTimer = afterRunning(this.#deps.clock, responseMs, () =>
      timeOut(`no response from the registry within ${responseMs / 1000} s`),
    )
    const cancelTransferTimer = this.#deps.clock.after(transferTimeoutMs, () =>
      timeOut(`not done after ${transferTimeoutMs / 60_000} minutes`),
    )

    try {
      await this.#calls.runUntil(deadline.signal, async (signal) => {
        const stream = await request(AbortSignal.any([signal, cancelled]))
        for await (const line of readJsonLines(stream)) {
          cancelResponseTimer()
          onResolved()
          if (typeof line['error'] === 'string') {
            throw engineFault('engine/refused', asData(line['error']))
          }
          if (!summary.add(line)) continue
          watchdog.feed()
          onProgress(summary.text)
        }
      })
    } finally {
      cancelResponseTimer()
      cancelTransferTimer()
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
  // From Engine 29 on, it passes on only the registry's message, without its code.
  /error from registry: .*(?:authentication required|not authorized|forbidden|incorrect username|token has expired|name not known)/i,
]

const isPermanent = (reason: string): boolean => permanentErrors.some((each) => each.test(reason))
