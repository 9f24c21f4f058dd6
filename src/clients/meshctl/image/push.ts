// Pushes one image from the local engine to the cluster.
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { tmpdir } from 'node:os'
import { pipeline, Readable } from 'node:stream'
import { createZstdCompress } from 'node:zlib'
import { humanBytes } from '#model/formats/units.ts'
import { normalizeImage, repositoryOf } from '#model/formats/image-reference.ts'
import { maxLayers } from '#model/images/image.ts'
import type { ImagePlatform, MissingBlobs } from '#model/responses/images.ts'
import { ClientError, refusalOf } from '../../api-client/client-error.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import { createRepeat } from '../session/repeat.ts'
import { printWarnings, type Session } from '../session/session.ts'
import { decodersOf, findArchivedImage, unpackArchive, type UnpackedFile } from './archive.ts'
import type { ExportedImage } from './archive.ts'
import { CleanupScope } from './cleanup-scope.ts'
import { exportByPush } from './export-by-push.ts'
import { isPushFaster } from './export-rules.ts'
import { LayerProgress } from './layer-progress.ts'
import { isEngineRemote, runDocker } from './local-docker.ts'
import { listBuilds, platformFlagsOf, platformOf, type LocalImage } from './local-image.ts'
import { TemporaryTag } from './temporary-tag.ts'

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
 * Uploads the blobs of `local` that the cluster lacks, and names the image `reference` there. After an interruption it goes on
 * with the bytes that are still missing. Another manager needs an unfinished blob from its start.
 *
 * @throws CommandError or ClientError. The cluster then shows nothing of the push.
 */
export async function pushImage(
  session: Session,
  reference: string,
  local: LocalImage,
  { isQuiet }: { readonly isQuiet: boolean },
): Promise<PinnedImage> {
  const name = normalizeImage(reference)
  const progress = new LayerProgress(isQuiet ? null : session.io)
  try {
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
  readonly #scope = new CleanupScope()
  #exported: ExportedImage | null = null
  /** The bytes that the manager has kept of each unfinished blob. */
  #offsets: Readonly<Record<string, number>> = {}
  /** For each blob, the first byte that this push has sent. */
  readonly #firstOffsets = new Map<string, number>()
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
    return this.#scope[Symbol.asyncDispose]()
  }

  /**
   * Uploads the blobs that the cluster lacks, and returns the digest of the image's config. It can
   * be called again after an interruption.
   */
  async run(): Promise<string> {
    const { Id } = this.#local
    const { Missing, Offsets, PresentBytes } = await this.#offer([Id, ...this.#layers])
    this.#offsets = Offsets
    const missing = new Set(Missing)
    const present = new Set(this.#layers).difference(missing)
    const isFirstRun = this.steps.size === 0
    if (isFirstRun) {
      for (const layer of present) this.#progress.print(`${labelOf(layer)}: already in the cluster`)
    }
    this.steps.add('offer')
    if (missing.size === 0) return Id

    const layers = [...new Set(this.#layers).difference(present)]
    if (this.#exported === null || !layers.every((layer) => this.#exported?.files.has(layer))) {
      this.#exported = await this.#export(layers, PresentBytes)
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

  #offer(Blobs: readonly string[]): Promise<MissingBlobs> {
    const body = { Name: this.#name, Platform: platformOf(this.#local), Blobs }
    return this.#session.client.call('POST /mesh/images/validate', { body })
  }

  /** Gets the config and the `missing` layers from the engine, in the faster way that works. */
  async #export(missing: readonly string[], presentBytes: number): Promise<ExportedImage> {
    const { io } = this.#session
    const image = this.#local
    const present = new Set(this.#layers).difference(new Set(missing))
    this.#progress.showWait('reading the image from the engine')
    // The removal of the temporary tag would delete an image that has no other name.
    const isNamed = (image.RepoTags ?? []).length > 0
    if (!isNamed || !isPushFaster(image, presentBytes) || (await isEngineRemote(io))) {
      return this.#exportBySave(present)
    }

    // The tag outlasts `docker save`: if a build has moved the image's name, its removal deletes the image.
    using tag = new TemporaryTag(io, this.#scope)
    const acceptsOtherLayers = () => this.#acceptsOtherLayers()
    const request = { image, missing, presentBytes, acceptsOtherLayers }
    // If the engine or the disk is at fault, `docker save` fails too, and reports the cause.
    const pushed = await exportByPush(io, this.#scope, tag, request).catch(() => null)
    return pushed ?? (await this.#exportBySave(present))
  }

  /**
   * Whether to let the engine compress layers that the cluster has. That is slower than `docker save`,
   * but the engine then knows their digests, and skips them from the next push on. So it pays only on
   * an engine that is kept, unlike that of a CI job. An earlier build that the cluster has shows that.
   */
  async #acceptsOtherLayers(): Promise<boolean> {
    const builds = await listBuilds(this.#session.io, repositoryOf(this.#name))
    const earlier = builds.filter((id) => id !== this.#local.Id).slice(0, maxLayers)
    const { Missing } = await this.#offer(earlier)
    if (earlier.every((id) => Missing.includes(id))) return false

    this.#progress.print('the engine compresses the unchanged layers once; later pushes skip them')
    return true
  }

  /**
   * Unpacks the output of `docker save`, skipping the `present` layers. It exports by id, in case a
   * build moves the name meanwhile.
   */
  async #exportBySave(present: ReadonlySet<string>) {
    const failure = `cannot export the image ${this.#name}`
    const { Id } = this.#local
    const flags = platformFlagsOf(this.#local)
    const call = { args: ['image', 'save', ...flags, Id], failure, signal: this.#scope.signal }
    const archive = await runDocker(this.#session.io, call, async (output) =>
      unpackArchive(output, this.#scope.makeFolder(), present),
    ).catch((error: unknown) => {
      if (error instanceof CommandError) throw error
      const hint = `it is unpacked in ${tmpdir()}; TMPDIR selects another folder`
      const why = toCommandError(error).message
      throw new CommandError(exitCodes.error, { what: failure, why, hint })
    })
    return (await findArchivedImage(archive, this.#layers)) ?? this.#lacks(Id)
  }

  /**
   * Uploads one blob, resuming after the bytes that the manager has kept, and returns the number of
   * bytes that all attempts of this push have sent. The manager checks the content.
   */
  async #upload(digest: string, file: UnpackedFile): Promise<number> {
    const offset = this.#offsets[digest] ?? 0
    const step = `${digest} ${offset}`
    if (offset > 0 && !this.steps.has(step)) {
      this.steps.add(step)
      this.#progress.print(`${labelOf(digest)}: the upload goes on after ${humanBytes(offset)}`)
    }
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

    const firstOffset = Math.min(offset, this.#firstOffsets.get(digest) ?? offset)
    this.#firstOffsets.set(digest, firstOffset)
    try {
      // The manager would close a connection that stays idle while the kept bytes are skipped.
      await once(body, 'readable')
      await this.#session.client.uploadBlob(digest, body, offset)
      this.steps.add(digest)
      return bytes - firstOffset
    } catch (error) {
      // The manager has just answered the offer, so it was not out of reach.
      if (!(error instanceof ClientError) || error.fault.kind !== 'unreachable') throw error
      const what = `the connection to ${error.fault.host} broke during the upload of ${labelOf(digest)}`
      throw new CommandError(exitCodes.unreachable, { what, why: error.fault.reason })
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

const labelOf = (digest: string): string => `layer ${digest.slice(7, 19)}`
