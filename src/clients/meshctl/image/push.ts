// Pushes one image from the local engine to the cluster.
import { once } from 'node:events'
import { createReadStream, rmSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pipeline, Readable } from 'node:stream'
import { createZstdCompress } from 'node:zlib'
import { humanBytes } from '#model/formats/units.ts'
import { normalizeImage } from '#model/formats/image-reference.ts'
import type { ImagePlatform } from '#model/responses/images.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import { createRepeat } from '../session/repeat.ts'
import { printWarnings, type Session } from '../session/session.ts'
import { decodersOf, findArchivedImage, unpackArchive, type UnpackedFile } from './archive.ts'
import type { ArchivedImage } from './archive.ts'
import { LayerProgress } from './layer-progress.ts'
import { inspectLocalImage, runDocker, type LocalImage } from './local-docker.ts'

/** An image that the cluster has. */
export interface PinnedImage {
  /** The pinned reference, as `name:tag@digest`. */
  readonly reference: string
  readonly platform: ImagePlatform
}

const chunkBytes = 256 * 1024
/**
 * How long an interrupted push is retried without progress before it fails. It is enough for a
 * reboot.
 */
const maxOutageMinutes = 5

/**
 * Uploads the blobs that the cluster lacks, and gives the image its name there. After an interruption it goes on
 * with the bytes that are still missing. Another manager needs an unfinished blob from its start.
 *
 * @throws CommandError or ClientError. The cluster then shows nothing of the push.
 */
export async function pushImage(
  session: Session,
  reference: string,
  { isQuiet }: { readonly isQuiet: boolean },
): Promise<PinnedImage> {
  const name = normalizeImage(reference)
  const progress = new LayerProgress(isQuiet ? null : session.io)
  try {
    const local = await inspectLocalImage(session.io, reference)
    await using upload = new BlobUpload(session, name, local, progress)
    const repeat = createRepeat(session, {
      maxOutageMinutes,
      // A cluster that has never answered is an error at once.
      isInterruption: (error) => upload.steps.size > 0 && isInterruption(error),
      progress: () => upload.steps.size,
    })

    const result = await repeat(async () => {
      const body = { Config: await upload.run() }
      progress.showWait('copying to the other managers')
      return session.client.call('POST /mesh/images/{*}/push', name, { body })
    })

    progress.print(`${name}: ${result.IsChanged ? 'pushed' : 'unchanged'}, ${result.Digest}`)
    printWarnings(session, result)
    return { reference: `${name}@${result.Digest}`, platform: platformOf(local) }
  } finally {
    progress.showWait(null)
  }
}

/**
 * Whether a failed push is worth repeating. A missing blob is, because a manager that was lost may
 * have had its only copy. A lack of space is not, because free space does not return by itself.
 */
export function isInterruption(error: unknown): boolean {
  const code = refusalOf(error)?.code
  if (code === 'image/absent') return true
  if (code === 'image/no-space' || code === 'image/no-majority-space') return false
  return toCommandError(error).exitCode === exitCodes.unreachable
}

class BlobUpload implements AsyncDisposable {
  /** What has succeeded at least once: the offer, each upload, and each part of an upload. */
  readonly steps = new Set<string>()
  readonly #folders = new AsyncDisposableStack()
  #exported: ArchivedImage | null = null
  #offsets: Readonly<Record<string, number>> = {}
  readonly #session: Session
  readonly #name: string
  readonly #local: LocalImage
  readonly #layers: readonly string[]
  readonly #progress: LayerProgress

  constructor(session: Session, name: string, local: LocalImage, progress: LayerProgress) {
    this.#session = session
    this.#name = name
    this.#local = local
    this.#layers = local.RootFS.Layers ?? []
    this.#progress = progress
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#folders.disposeAsync()
  }

  /**
   * Uploads the blobs that the cluster lacks, and returns the digest of the image's config. It can
   * be called again after an interruption.
   */
  async run(): Promise<string> {
    const { Id } = this.#local
    const missing = await this.#missingOf([Id, ...this.#layers])
    const present = new Set(this.#layers).difference(missing)
    const isFirstRun = this.steps.size === 0
    if (isFirstRun) {
      for (const layer of present) this.#progress.print(`${labelOf(layer)}: already in the cluster`)
    }
    this.steps.add('offer')
    if (missing.size === 0) return Id

    const layers = [...new Set(this.#layers).difference(present)]
    if (this.#exported === null || !layers.every((layer) => this.#exported?.files.has(layer))) {
      this.#exported = await this.#export(await temporaryFolder(this.#folders), present)
    }
    const { configDigest, files } = this.#exported
    const uploads = layers.map((layer) => [layer, files.get(layer) ?? this.#lacks(layer)] as const)
    for (const [layer, file] of uploads) {
      const sentBytes = await this.#upload(layer, file)
      this.#progress.print(`${labelOf(layer)}: sent ${humanBytes(sentBytes)}`)
    }
    await this.#upload(configDigest, files.get(configDigest) ?? this.#lacks(configDigest))
    return configDigest
  }

  async #missingOf(Blobs: readonly string[]): Promise<ReadonlySet<string>> {
    const offer = { Name: this.#name, Platform: platformOf(this.#local), Blobs }
    const result = await this.#session.client.call('POST /mesh/images/validate', { body: offer })
    this.#offsets = result.Offsets
    return new Set(result.Missing)
  }

  /**
   * Unpacks the output of `docker save` into `folder`, skipping the `present` layers. It exports by
   * id, in case a build moves the name meanwhile.
   */
  async #export(folder: string, present: ReadonlySet<string>) {
    const failure = `cannot export the image ${this.#name}`
    this.#progress.showWait('reading the image from the engine')
    const call = { args: ['image', 'save', this.#local.Id], failure }
    const archive = await runDocker(this.#session.io, call, (output) =>
      unpackArchive(output, folder, present),
    ).catch((error: unknown) => {
      if (error instanceof CommandError) throw error
      const hint = `it is unpacked in ${tmpdir()}; TMPDIR selects another folder`
      const why = toCommandError(error).message
      throw new CommandError(exitCodes.error, { what: failure, why, hint })
    })
    return (await findArchivedImage(archive, this.#layers)) ?? this.#lacks(this.#local.Id)
  }

  /**
   * Uploads one blob, resuming after the bytes that the manager has kept, and returns the number of
   * bytes sent. The manager checks the content.
   */
  async #upload(digest: string, file: UnpackedFile): Promise<number> {
    const offset = this.#offsets[digest] ?? 0
    if (offset > 0) this.steps.add(`${digest} ${offset}`)
    return this.#uploadFrom(offset, digest, file).catch((error: unknown) => {
      // A power cut may have damaged the kept bytes, or another version of zstd may have produced them.
      if (offset === 0 || refusalOf(error)?.code !== 'image/damaged') throw error
      return this.#uploadFrom(0, digest, file)
    })
  }

  async #uploadFrom(offset: number, digest: string, file: UnpackedFile): Promise<number> {
    const decoders = await decodersOf(file)
    const source = createReadStream(file.path, { highWaterMark: chunkBytes })
    const compressed = createZstdCompress({ chunkSize: chunkBytes })
    pipeline([source, ...decoders, compressed], () => {})
    source.on('data', () =>
      this.#progress.showUpload(labelOf(digest), source.bytesRead, file.bytes),
    )

    let bytes = 0
    async function* rest(): AsyncGenerator<Buffer> {
      for await (const chunk of compressed as AsyncIterable<Buffer>) {
        const start = Math.max(0, offset - bytes)
        bytes += chunk.length
        if (start < chunk.length) yield chunk.subarray(start)
      }
    }
    const body = Readable.from(rest(), { objectMode: false }).on('error', () => {})

    try {
      // The manager would close a connection that stays idle while the kept bytes are skipped.
      await once(body, 'readable')
      await this.#session.client.uploadBlob(digest, body, offset)
      this.steps.add(digest)
      return bytes - offset
    } finally {
      compressed.destroy()
    }
  }

  /**
   * Throws the error for a blob that neither the cluster nor the export has. The containerd store
   * can export an image without some of its content (moby issue 49473).
   */
  #lacks(digest: string): never {
    throw new CommandError(exitCodes.error, {
      what: `${labelOf(digest)} of ${this.#name} is missing`,
      why: 'the cluster does not have it, and `docker save` has left it out',
      hint: 'remove the image and its base image from the local engine, then pull or build them again',
    })
  }
}

const platformOf = (image: LocalImage): ImagePlatform => ({
  os: image.Os,
  architecture: image.Architecture,
})

const labelOf = (digest: string): string => `layer ${digest.slice(7, 19)}`

/**
 * Creates a temporary folder that is removed with `scope`. It may hold gigabytes, so a signal
 * removes it too.
 */
async function temporaryFolder(scope: AsyncDisposableStack): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'meshctl-push-'))
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
  const onSignal = (signal: NodeJS.Signals): void => {
    rmSync(path, { recursive: true, force: true })
    process.kill(process.pid, signal)
  }
  for (const signal of signals) process.once(signal, onSignal)
  scope.defer(async () => {
    await rm(path, { recursive: true, force: true })
    for (const signal of signals) process.off(signal, onSignal)
  })
  return path
}
