// Handlers that list and remove pushed images, and read the ports of any image.
import { describeFault, MeshError } from '#mesh/base/mesh-error.ts'
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { deleteChange, typedBody } from '#model/catalog-object.ts'
import { listOf } from '#model/formats/words.ts'
import { describeImages } from '#model/images/report.ts'
import { imageUsersOf, unpinnedUsersOf } from '#model/images/retention.ts'
import type { ImageRemoval } from '#model/responses/images.ts'
import { normalizeImage, validateImageReference } from '#model/formats/image-reference.ts'
import { splitIntoBatches } from '#model/transactions.ts'
import { releaserScopeOf } from '../server/releaser-scope.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { ambiguous, badRequest, conflict, notFound } from '../server/api-error.ts'
import { queryFlag, sendJson, type RequestContext } from '../server/request-context.ts'
import { closingSignal, sendList } from '../server/streaming.ts'
import { authHeaderOf, registryAuthOf } from '../services/registry-auth.ts'

/**
 * `GET /mesh/images`: the pushed images. With `copies`, it also asks the other managers what they
 * store.
 */
export const listImages: ApiHandler<'GET /mesh/images'> = async (context, request) => {
  const { catalog } = await context.requestedView(request)
  const hasCopies = queryFlag(request.query, 'copies') && catalog.list('image').length > 0
  const managers = hasCopies ? await context.deps.blobs.inventories() : undefined
  const images = describeImages(catalog, managers)
  const scope = releaserScopeOf(catalog, request.caller)
  if (scope === null) return sendList(request, images, (image) => image)

  const isOwn = (name: string): boolean => scope.services.some((it) => it.name === name)
  const visible = images.filter(({ Name }) => scope.seesImage(Name))
  await sendList(request, visible, (image) => ({
    ...image,
    Services: image.Services.filter(isOwn),
    RollbackServices: image.RollbackServices.filter(isOwn),
  }))
}

/**
 * Checks that the caller may ask about the image in the path of its request.
 *
 * @throws ApiError 404 for a releaser, unless one of its services runs that repository.
 */
export function requireVisibleImage(
  context: ApiContext,
  { caller, reference }: RequestContext,
): void {
  const scope = releaserScopeOf(context.localView().catalog, caller)
  if (scope !== null && !scope.seesImage(reference)) throw notFound('image', reference)
}

/**
 * `POST /mesh/images/{reference}/ports`: the ports that an image exposes. With `pull`, the engine
 * pulls the image as it would for a task.
 */
export const readExposedPorts: ApiHandler<'POST /mesh/images/{*}/ports'> = async (
  context,
  request,
) => {
  context.requireManager()
  const { req, res, reference, query } = request
  const problem = validateImageReference(reference)
  if (problem !== null) throw badRequest(`invalid image reference: ${problem}`)
  requireVisibleImage(context, request)
  const pull = queryFlag(query, 'pull')
    ? { registryAuth: registryAuthOf(authHeaderOf(req)), signal: closingSignal(req, res) }
    : undefined
  const Ports = await context.deps.exposedPorts(reference, pull).catch((error: unknown) => {
    throw error instanceof MeshError ? conflict(describeFault(error)) : error
  })
  sendJson(request, 200, { Ports })
}

/**
 * `DELETE /mesh/images/{reference}`. A name removes the tag and the earlier pushes under it; a digest,
 * or its first 12 digits, removes one image with its tags. An image that a service pins stays.
 */
export const removeImage: ApiHandler<'DELETE /mesh/images/{*}'> = async (context, request) => {
  const removal = await retryOnContention(context, async ({ catalog }): Promise<ImageRemoval> => {
    const { tags, images } = select(catalog, request.reference)
    const users = imageUsersOf(catalog)
    const retainedTags = catalog.list('image-tag').filter((tag) => !tags.includes(tag))
    const stillTagged = new Set(retainedTags.map(digestOfTag))
    const untagged = images.filter(({ id }) => !stillTagged.has(id))
    const unused = untagged.filter(({ id }) => !users.has(id))
    const services = listOf(untagged.flatMap(({ id }) => [...(users.get(id) ?? [])]))
    if (tags.length + unused.length === 0) {
      if (untagged.length === 0) throw notFound('pushed image', request.reference)
      const why = `${services} may need it to run or to roll back`
      throw conflict(`image ${request.reference} is in use`, why, 'update or remove the service')
    }
    for (const batch of splitIntoBatches([...tags, ...unused].map(deletionOf))) {
      await context.write(batch)
    }
    const Warnings = warningsOf(catalog, tags, services)
    return { Untagged: tags.map(({ id }) => id), Deleted: unused.map(({ id }) => id), Warnings }
  })
  sendJson(request, 200, removal)
}

/**
 * Returns warnings about the services that the removal of these tags affects. A spec without a
 * digest finds a pushed image only through its tag.
 */
function warningsOf(
  catalog: CatalogReader,
  tags: readonly StoredObject[],
  users: string,
): string[] {
  const unpinned = tags.flatMap(({ id }) => unpinnedUsersOf(catalog, id))
  if (unpinned.length === 0) {
    return users === '' ? [] : [`the layers stay as long as ${users} may need them`]
  }
  return unpinned.map(
    ({ name, template }) =>
      `${name} has no digest in its spec, so its next tasks pull ${template.image} from a registry; to undo that, push the image again`,
  )
}

const digestOfTag = (tag: StoredObject): string => typedBody('image-tag', tag).Digest

const deletionOf = ({ kind, id, version }: StoredObject): Change => deleteChange(kind, id, version)

function select(
  catalog: CatalogReader,
  reference: string,
): { readonly tags: readonly StoredObject[]; readonly images: readonly StoredObject[] } {
  const name = normalizeImage(reference)
  const tag = catalog.get('image-tag', name)
  const hex = /^(?:.*@)?(?:sha256:)?([0-9a-f]{12,64})$/.exec(reference)?.[1]
  if (tag !== undefined || hex === undefined) {
    const isNamed = (image: StoredObject): boolean =>
      typedBody('image', image).Name === name ||
      (tag !== undefined && image.id === digestOfTag(tag))
    return { tags: tag ? [tag] : [], images: catalog.list('image').filter(isNamed) }
  }
  const images = catalog.list('image').filter(({ id }) => id.startsWith(`sha256:${hex}`))
  if (images.length > 1) throw ambiguous('pushed image', reference, images.length)
  return {
    tags: catalog.list('image-tag').filter((it) => digestOfTag(it) === images[0]?.id),
    images,
  }
}
