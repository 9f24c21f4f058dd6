import { createSelfSigned } from '#mesh/identity/certificate-authority.ts'
import { generateKeyPem, newKeyTypes } from '#mesh/identity/key-types.ts'

export const dayMs = 24 * 3600 * 1000

/** A self-signed certificate for DNS names or none, valid for 90 days from `fromMs`. */
export function selfSigned(
  names: readonly string[],
  fromMs = Date.now(),
): { cert: string; key: string } {
  const key = generateKeyPem(newKeyTypes.site)
  return { key, cert: createSelfSigned(key, { commonName: 'Test CA', names }, fromMs, 90 * dayMs) }
}
