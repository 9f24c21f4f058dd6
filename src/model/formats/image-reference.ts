// Image references, `[registry/]repository[:tag][@digest]`. The grammar is that of the OCI
// distribution specification, with Docker's rule for the registry part.
import { hash32 } from '#mesh/base/hash.ts'

const registryPattern = /^(?:[a-zA-Z0-9][a-zA-Z0-9.-]*|\[[0-9a-fA-F:]+\])(?::\d+)?$/
const componentPattern = /^[a-z0-9]+(?:(?:\.|_{1,2}|-+)[a-z0-9]+)*$/
const tagPattern = /^\w[\w.-]{0,127}$/
const digestPattern = /^[a-zA-Z][a-zA-Z0-9+._-]*:[0-9a-fA-F]{32,}$/
const maxNameLength = 255

/**
 * Checks the syntax of an image reference, so that the API can reject one that no node could pull.
 *
 * @returns An error message, or null if the reference is valid.
 */
export function validateImageReference(reference: string): string | null {
  const [tagged = '', ...digests] = reference.split('@')
  if (digests.length > 0 && !digestPattern.test(digests.join('@'))) return 'the digest is malformed'
  const tagAt = tagged.lastIndexOf(':')
  const hasTag = tagAt > tagged.lastIndexOf('/')
  if (hasTag && !tagPattern.test(tagged.slice(tagAt + 1))) return 'the tag is malformed'
  const components = (hasTag ? tagged.slice(0, tagAt) : tagged).split('/')
  const hasRegistry = components.length > 1 && registryPattern.test(components[0] ?? '')
  const path = components.slice(hasRegistry ? 1 : 0)
  if (path.join('/').length > maxNameLength) return `the name exceeds ${maxNameLength} characters`
  if (path.every((component) => componentPattern.test(component))) return null
  return 'a repository name has lowercase letters and digits, separated by ".", "_", "-" or "/"'
}

/** Whether `image` always names the same content: it has a digest, or it is an image id. */
export const isImmutableImage = (image: string): boolean =>
  image.includes('@') || /^(?:sha256:)?[0-9a-f]{64}$/.test(image)

/** Returns the repository of a reference in the short form of `docker images`, such as `nginx`. */
export const repositoryOf = (reference: string): string =>
  reference
    .replace(/@.*/, '')
    .replace(/:[^:/]*$/, '')
    .replace(/^(?:index\.)?docker\.io\//, '')
    .replace(/^library\/(?=[^/]*$)/, '')

/** Returns `repository@digest`, or else `repository:tag`. Engines ignore a tag beside a digest. */
export function imageName(reference: string): string {
  const suffix = /@.*|:[^:/@]*$/.exec(reference)?.[0] ?? ':latest'
  return repositoryOf(reference) + suffix
}

/**
 * Hashes an image reference. The hash is equal for all references to one digest or image id, and
 * for all spellings of one tag.
 */
export const imageKey = (reference: string): number =>
  hash32(/(?:^|@)(?:sha256:)?([0-9a-f]{64})$/.exec(reference)?.[1] ?? imageName(reference))

/** Returns a reference as Docker's CLI submits it: with a tag, and without the default registry. */
export const normalizeImage = (reference: string): string =>
  repositoryOf(reference) + (/(?::[^:/@]*)?(?:@.*)?$/.exec(reference)?.[0] || ':latest')

/** Returns the normalized name and tag of a reference, without its digest. */
export const taggedNameOf = (reference: string): string =>
  normalizeImage(reference.replace(/@.*/, ''))

/**
 * Formats a reference for people, as in `shop/app:latest@e4d8859dd907`. Twelve characters of the
 * digest tell the builds of one tag apart.
 */
export const abbreviateImage = (reference: string): string =>
  reference.replace(/@sha256:([0-9a-f]{12})[0-9a-f]*$/, '@$1')

/** Identifies a pushed image in the catalog. */
export interface PushedImageRef {
  readonly kind: 'image' | 'image-tag'
  readonly id: string
}

/**
 * Returns the kind and id of the catalog object that an image reference names if the image was
 * pushed. A digest takes precedence over a tag.
 */
export function imageRefOf(reference: string): PushedImageRef {
  const [name = '', digest] = reference.split('@')
  return digest === undefined
    ? { kind: 'image-tag', id: normalizeImage(name) }
    : { kind: 'image', id: digest }
}
