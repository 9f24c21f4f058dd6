// The three steps of a push: learn which blobs are missing, upload them, and name the image. The server keeps
// no state of a push besides its blobs, so each step may go to another manager.
import { createHash } from 'node:crypto'
import * as z from 'zod'
import { tryParseJson } from '#mesh/base/json.ts'
import { describeFault, MeshError } from '#mesh/base/mesh-error.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { getBody, toJson } from '#model/catalog-object.ts'
import { normalizeArchitecture } from '#model/cluster/constraint.ts'
import { listOf } from '#model/formats/words.ts'
import { validateImageReference, normalizeImage } from '#model/formats/image-reference.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import {
  blobDigestPattern,
  blobsOf,
  manifestOf,
  maxLayers,
  type PushedImage,
} from '#model/images/image.ts'
import { nodeById, nodesOf, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { isWhoami } from '#model/process-runtime.ts'
import type { ImageOffer, ImagePlatform } from '#model/responses/images.ts'
import { failOnStall } from '#node/images/blob-codec.ts'
import type { LocatedBlob } from '#node/images/cluster-blobs.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { releaserScopeOf } from '../server/releaser-scope.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { ApiError, badRequest, conflict, unavailable } from '../server/api-error.ts'
import { decode, decodeBody } from '../server/decode.ts'
import { sendJson } from '../server/request-context.ts'
import { closingSignal } from '../server/streaming.ts'
import { unpinnedUsersOf } from '#model/images/retention.ts'

/**
 * Longest name of a pushed image. The name is an object's id, and a snapshot allows no longer ids.
 */
const maxNameLength = 200
const maxConfigBytes = 2 * 1024 * 1024
const maxUploads = 16
/**
 * Limit on the pushed images, and separately on their tags. Every manager keeps these objects in
 * memory.
 */
const maxImages = 5000

const digest = z.string().regex(blobDigestPattern, 'must be a SHA-256 digest')
const platformFields = { os: z.string().max(64), architecture: z.string().max(64) }

const offerSchema: z.ZodType<ImageOffer> = z.strictObject({
  Name: z.string(),
  Platform: z.strictObject(platformFields),
  Blobs: z.array(digest).max(maxLayers + 1),
})

const pushSchema = z.strictObject({ Config: digest })

/** The parts of an image's config that meshd reads (OCI Image Format Specification 1.1). */
const configSchema = z.object({
  ...platformFields,
  rootfs: z.object({ diff_ids: z.array(digest).min(1).max(maxLayers) }),
})

/** `POST /mesh/images/validate`: the checks of a push that need no blob. */
export const validatePush: ApiHandler<'POST /mesh/images/validate'> = async (context, request) => {
  context.requireManager()
  const { Name, Platform, Blobs } = await decodeBody(request, offerSchema, 'image')
  const { catalog } = await context.linearizableView()
  const name = checkedName(Name)
  releaserScopeOf(catalog, request.caller)?.checkPush(name)
  checkPlatform(catalog, name, Platform)
  const located = await context.deps.blobs.locate(Blobs)
  const Missing = [...new Set(Blobs)].filter((blob) => !located.has(blob))
  const retained = await context.deps.blobs.store.listUploads()
  const Offsets = Object.fromEntries(
    retained.filter((it) => Missing.includes(it.Digest)).map((it) => [it.Digest, it.bytes]),
  )
  const PresentBytes = Blobs.reduce((sum, blob) => sum + (located.get(blob)?.Size ?? 0), 0)
  sendJson(request, 200, { Missing, Offsets, PresentBytes })
}

/**
 * `POST /mesh/image-blobs/{digest}`: stores a layer or a config. The body is the blob, compressed
 * with Zstandard, from the byte `offset` on.
 */
export const uploadBlob: ApiHandler<'POST /mesh/image-blobs/{}'> = async (context, request) => {
  context.requireManager()
  const { blobs, clock } = context.deps
  const { req, res } = request
  const Digest = decode(digest, request.reference, 'digest')
  const offset = decode(z.coerce.number().int().min(0), request.query.get('offset') ?? 0, 'offset')
  if (blobs.store.writeCount >= maxUploads) {
    throw unavailable('this manager receives too many layers', undefined, 'push again in a moment')
  }
  const body = failOnStall(req.iterator({ destroyOnReturn: false }), clock)
  await blobs.store.upload(Digest, offset, body).catch((error: unknown) => {
    // The client reads the error while it is still sending, and then closes the connection.
    res.once('finish', () => req.resume())
    throw toApiError(context, error)
  })
  sendJson(request, 201, {})
}

/**
 * `POST /mesh/images/{name}/push`: gives the name to the image with this config. Nothing is visible
 * until a majority of the managers has all its blobs.
 */
export const pushImage: ApiHandler<'POST /mesh/images/{*}/push'> = async (context, request) => {
  context.requireManager()
  const Name = checkedName(request.reference)
  const { Config } = await decodeBody(request, pushSchema, 'image')
  const signal = closingSignal(request.req, request.res)
  const { catalog } = await context.linearizableView()
  releaserScopeOf(catalog, request.caller)?.checkPush(Name)
  try {
    const { content, blobs } = await assemble(context, Name, Config, signal)
    const platformWarnings = checkPlatform(catalog, Name, content.Platform)
    await context.deps.blobs.replicate(blobs, signal)
    const Digest = `sha256:${createHash('sha256').update(manifestOf(content)).digest('hex')}`
    const PushedAt = formatRfc3339(context.deps.clock.nowMs())
    const image = { Name, Digest, ...content, PushedAt }
    const IsChanged = await retryOnContention(context, (view) => {
      // The copies can take minutes, in which another stack may have begun to use the name.
      releaserScopeOf(view.catalog, request.caller)?.checkPush(Name)
      return writeImage(context, view, image)
    })

    const followers = IsChanged ? unpinnedUsersOf(catalog, Name) : []
    const Warnings = platformWarnings.concat(
      followers.map(
        ({ name }) =>
          `${name} has no digest in its spec, so its next tasks run this push of ${Name}`,
      ),
    )
    sendJson(request, 200, { Digest, IsChanged, Warnings })
  } catch (error) {
    throw toApiError(context, error)
  }
}

/** Reads the config, and finds the layers that it lists. */
async function assemble(context: ApiContext, name: string, config: string, signal: AbortSignal) {
  const { blobs } = context.deps
  const find = (located: ReadonlyMap<string, LocatedBlob>, kind: string, Digest: string) => {
    const blob = located.get(Digest)
    if (blob !== undefined) return { Digest, Size: blob.Size }
    const what = `the cluster lacks the ${kind} ${Digest} of ${name}`
    throw new ApiError({ status: 409, code: 'image/absent', what, hint: 'push again' })
  }
  const Config = find(await blobs.locate([config]), 'config', config)
  const text = await blobs.read(Config, signal, (content) => readAtMost(content, maxConfigBytes))
  if (text === null) throw badRequest(`the config of ${name} has more than ${maxConfigBytes} bytes`)
  const { rootfs, ...Platform } = decode(configSchema, tryParseJson(String(text)), 'image config')
  const located = await blobs.locate([config, ...rootfs.diff_ids])
  const Layers = rootfs.diff_ids.map((layer) => find(located, 'layer', layer))
  const content = { Config, Layers, Platform }
  const holdersOf = (blob: string) => located.get(blob)?.holders ?? []
  return {
    content,
    blobs: blobsOf([content]).map((blob) => ({ ...blob, holders: holdersOf(blob.Digest) })),
  }
}

/**
 * Stores an image and its tag in the catalog. Returns false if the tag already named this image.
 */
async function writeImage(
  context: ApiContext,
  { catalog }: ClusterView,
  image: PushedImage,
): Promise<boolean> {
  if (getBody(catalog, 'image-tag', image.Name)?.Digest === image.Digest) return false
  // An image that exists is written too, so that a concurrent collection of it fails.
  await context.write([
    put(catalog, 'image', image.Digest, image),
    put(catalog, 'image-tag', image.Name, image),
  ])
  return true
}

function put(catalog: CatalogReader, kind: string, id: string, image: PushedImage): Change {
  const object = { kind, id, claims: [], body: toJson(image) }
  if (catalog.get(kind, id) !== undefined) return { kind: 'update', object, ifVersion: null }
  if (catalog.list(kind).length < maxImages) return { kind: 'create', object }
  const hint = 'remove some with `meshctl image rm`; `meshctl image ls --unused` lists candidates'
  throw conflict(`the cluster holds at most ${maxImages} pushed images`, undefined, hint)
}

/** Returns why an image cannot be pushed under this normalised name, or null if it can. */
function findNameProblem(name: string): string | null {
  const malformed = validateImageReference(name)
  if (malformed !== null) return malformed
  const isDigestOrId = name.includes('@') || /^(?:sha256:)?[0-9a-f]{64}(?::latest)?$/.test(name)
  if (isDigestOrId) return 'a push needs a name, not a digest or an id'
  if (name.length > maxNameLength) return `it has more than ${maxNameLength} characters`
  return isWhoami(name) ? 'it is the name of the built-in image' : null
}

function checkedName(reference: string): string {
  const name = normalizeImage(reference)
  const problem = findNameProblem(name)
  if (problem === null) return name
  const hint = 'give the image another name with `docker tag`'
  throw badRequest(`cannot push an image as ${reference.slice(0, 300)}`, problem, hint)
}

const platformOf = ({ platform }: NodeView): string =>
  `${platform.os}/${normalizeArchitecture(platform.architecture)}`

/**
 * Returns a warning if some nodes cannot run the image.
 *
 * @throws ApiError 400 if none can.
 */
function checkPlatform(catalog: CatalogReader, name: string, platform: ImagePlatform): string[] {
  const built = `${platform.os}/${normalizeArchitecture(platform.architecture)}`
  const nodes = nodesOf(catalog).filter(({ runtime }) => runtime === 'docker')
  const others = nodes.filter((node) => platformOf(node) !== built)
  const [other] = others
  if (other === undefined) return []
  if (others.length < nodes.length) {
    return [
      `image ${name} is for ${built}, so it cannot run on ${listOf(others.map((it) => it.name))}`,
    ]
  }
  throw badRequest(
    `image ${name} is for ${built}, and no node can run it`,
    `the nodes are ${listOf(others.map(platformOf))}`,
    `build it with \`docker build --platform ${platformOf(other)}\``,
  )
}

/** Explains the faults of the blob store. Any other error is returned as it is. */
function toApiError(context: ApiContext, error: unknown): unknown {
  if (!(error instanceof MeshError) || !error.fault.code.startsWith('image/')) return error
  const { code } = error.fault
  const why = describeFault(error)
  const self = nodeById(context.localView().catalog, context.deps.node.self)?.name
  const freeSpace = 'free some space there, for example with `meshctl image rm`'
  const create = (status: number, what: string, hint: string): ApiError =>
    new ApiError({ status, code, what, why, hint })
  if (code === 'image/damaged') return create(400, 'a blob is damaged', 'push again')
  if (code === 'image/no-space') {
    return create(507, `manager ${self} has no space for the image`, freeSpace)
  }
  const lacksMajority = code === 'image/no-majority' || code === 'image/no-majority-space'
  if (!lacksMajority) return create(503, 'a transfer has failed', 'push again')
  const hint = `bring back the managers that are down, or ${freeSpace}; then push again`
  return create(503, 'the image could not be copied to a majority of the managers', hint)
}
