// Exports single layers of an image, by letting the engine push to an endpoint on loopback.
import { text } from 'node:stream/consumers'
import { tryParseJson } from '#mesh/base/json.ts'
import type { ImagePlatform } from '#model/responses/images.ts'
import type { CliIo } from '../session/session.ts'
import { readSmall, type ExportedImage, type UnpackedFile } from './archive.ts'
import type { CleanupScope } from './cleanup-scope.ts'
import { expectedPushBytes, maxPushBytes } from './export-rules.ts'
import { runDocker } from './local-docker.ts'
import type { LocalImage } from './local-image.ts'
import { PushEndpoint } from './push-endpoint.ts'
import type { TemporaryTag } from './temporary-tag.ts'

interface LayerRequest {
  readonly image: LocalImage
  /** The diff ids of the layers to export. */
  readonly missing: readonly string[]
  /** The size of the other layers. */
  readonly presentBytes: number
  /** Whether to go on if the engine also sends the other layers. It is called at most once. */
  readonly acceptsOtherLayers: () => Promise<boolean>
}

/** The parts of a manifest or an index that meshctl reads (OCI Image Format Specification 1.1). */
interface PushedManifest {
  readonly config?: { readonly digest: string }
  readonly layers?: readonly { readonly digest: string }[]
  readonly manifests?: readonly { readonly digest: string; readonly platform?: ImagePlatform }[]
}

/**
 * Longest wait for the engine's first request. It matters only if packets are dropped: an engine
 * with a loopback interface of its own is refused at once.
 */
const contactTimeoutMs = 2000

/**
 * Exports the config and the missing layers. The engine asks for layers by their compressed digests,
 * which only the manifest relates to diff ids. So a first push skips all layers to get the manifest,
 * and a second push brings what the engine has not sent unasked.
 *
 * @returns Null if the engine has not sent this image.
 * @throws If the engine cannot reach the endpoint, sends too much, or fails.
 */
export async function exportByPush(
  io: CliIo,
  scope: CleanupScope,
  tag: TemporaryTag,
  request: LayerRequest,
): Promise<ExportedImage | null> {
  const { image, missing } = request
  // An uncompressed layer is pushed under its diff id.
  const wanted = new Set([image.Id, ...missing])
  let skips = (digest: string): boolean => !wanted.has(digest)
  using endpoint = new PushEndpoint({
    folder: scope.makeFolder(),
    skips: (digest) => skips(digest),
    allows: byteLimitOf(request),
  })

  const name = await endpoint.listen()
  await tag.add(image.Id, name)
  const push = {
    args: ['image', 'push', '--quiet', name],
    failure: 'cannot push to loopback',
    env: { DOCKER_CONTENT_TRUST: '0' },
    signal: AbortSignal.any([scope.signal, endpoint.failure]),
  }
  endpoint.expectRequest(contactTimeoutMs)
  await runDocker(io, push, text)

  const first = await readPush(endpoint, request)
  if (first === null || first.absent.size === 0) return first

  // The classic store may know several digests of a layer, and tries the next after a 404.
  const unwanted = endpoint.skipped.difference(first.absent)
  skips = (digest) => unwanted.has(digest)
  await runDocker(io, push, text)
  const second = await readPush(endpoint, request)
  return second?.absent.size === 0 ? second : null
}

/** Returns the function that decides whether the endpoint takes a total number of bytes. */
function byteLimitOf({ image, missing, presentBytes, acceptsOtherLayers }: LayerRequest) {
  const otherLayers = new Set(image.RootFS.Layers).size - missing.length
  let isAccepted: Promise<boolean> | undefined
  return async (bytes: number, skippedBlobs: number): Promise<boolean> => {
    if (bytes > maxPushBytes(image)) return false

    // The expected size alone would be too low for a base with many small files, such as node_modules.
    const isExpected =
      skippedBlobs >= otherLayers || bytes <= expectedPushBytes(image, presentBytes)
    return isExpected || (isAccepted ??= acceptsOtherLayers())
  }
}

/**
 * Finds the config and the missing layers among the endpoint's files. `absent` has the pushed digests
 * of the blobs that have not arrived. Returns null if the endpoint has no manifest of the image.
 */
async function readPush(endpoint: PushEndpoint, { image, missing }: LayerRequest) {
  const layers = image.RootFS.Layers ?? []
  const { config, layers: pushedLayers = [] } = (await findManifest(endpoint, image)) ?? {}
  if (config === undefined || pushedLayers.length !== layers.length) return null

  const files = new Map<string, UnpackedFile>()
  const absent = new Set<string>()
  for (const blob of [config.digest, ...missing]) {
    const { digest } = pushedLayers[layers.indexOf(blob)] ?? config
    const file = endpoint.files.get(digest)
    if (file === undefined) absent.add(digest)
    else files.set(blob, file)
  }
  return { configDigest: config.digest, files, absent }
}

/**
 * Finds the image's manifest. Any local user could have sent a manifest, so digests must link its
 * config to the image's id. The manager checks the layers against that config.
 */
async function findManifest(
  { files, lastManifest }: PushEndpoint,
  { Id, Os, Architecture }: LocalImage,
): Promise<PushedManifest | undefined> {
  const read = async (digest: string) =>
    tryParseJson(String(await readSmall(files.get(digest)))) as PushedManifest | undefined

  // In the classic store, the id is the digest of the config.
  const last = await read(lastManifest)
  if (last?.config?.digest === Id) return last

  // In the containerd store, it is the digest of the manifest or of an index. An index also lists
  // other platforms, and BuildKit's attestations.
  const root = await read(Id)
  if (root?.manifests === undefined) return root
  const [match, ...variants] = root.manifests.filter(
    ({ platform }) => platform?.os === Os && platform.architecture === Architecture,
  )
  return match === undefined || variants.length > 0 ? undefined : read(match.digest)
}
