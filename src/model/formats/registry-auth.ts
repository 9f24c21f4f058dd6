// Registry credentials in the form of Docker's `X-Registry-Auth` header, and the registry that may
// get them. An engine sends them to the registry of the image, whichever one they name.
import { parseJsonObject } from '#mesh/base/json.ts'
import { orNull } from '#mesh/base/mesh-error.ts'

/** The name by which `registryOfImage` and `RegistryLogin` refer to Docker Hub. */
export const dockerHub = 'docker.io'
const dockerHubAliases = /^(?:(?:index|registry-1)\.docker\.io|(?:registry\.)?hub\.docker\.com)$/

/**
 * What can be told from registry credentials without using them: their registry, and whether they
 * are empty.
 */
export interface RegistryLogin {
  /**
   * Whether the credentials hold no user, password or token. Docker's clients send empty
   * credentials to clear what is stored.
   */
  readonly isEmpty: boolean
  /** The registry that they name, in the form of `registryOfImage`. Null if they name none. */
  readonly registry: string | null
}

/**
 * Parses the value of an `X-Registry-Auth` header: base64 or base64url of a JSON object. Returns
 * null if it is malformed.
 */
export function parseRegistryAuth(auth: string): RegistryLogin | null {
  const json = decodeBase64(auth)
  // Go reads null as an object without fields.
  const fields = json.trim() === 'null' ? {} : parseJsonObject(json)
  if (fields === null) return null
  // The engine reads the names without regard to case.
  const given = Object.entries(fields).filter(([, value]) => Boolean(value))
  const address = given.find(([name]) => /^serveraddress$/i.test(name))?.[1]
  return {
    isEmpty: given.every(([name]) => /^(?:serveraddress|email)$/i.test(name)),
    registry: typeof address === 'string' ? canonicalHost(address) : null,
  }
}

/** Returns the first part of an image reference if Docker takes it for a host, and otherwise `docker.io`. */
export function hostOfImage(image: string): string {
  const first = image.slice(0, Math.max(0, image.indexOf('/')))
  return /[.:A-Z]/.test(first) || first === 'localhost' ? first : dockerHub
}

/** Returns the `host[:port]` of an image's registry. It is equal for all spellings of that registry. */
export const registryOfImage = (image: string): string => canonicalHost(hostOfImage(image))

/** Returns the `host[:port]` of a registry that is given by its name or by a URL. */
export function canonicalHost(address: string): string {
  const [authority = ''] = address
    .trim()
    .toLowerCase()
    .replace(/^https?:\/\//, '')
    .split('/')
  const host = authority.replace(/:443$/, '')
  return dockerHubAliases.test(host) ? dockerHub : host
}

function decodeBase64(text: string): string {
  const standard = text
    .replaceAll('-', '+')
    .replaceAll('_', '/')
    .replace(/={1,2}$/, '')
  return orNull(() => atob(standard)) ?? ''
}
