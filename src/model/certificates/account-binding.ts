// The credentials of an external account binding (RFC 8555 §7.3.4), as a cluster secret holds them.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { dataByName } from '../secrets/data-object.ts'

/** What a CA hands to its customer. Never log it. */
export interface AccountBinding {
  readonly keyId: string
  readonly hmacKey: Uint8Array
}

/** The form of the secret, for messages. */
export const bindingFormat = 'KEY_ID:HMAC_KEY'

/** Parses `KEY_ID:HMAC_KEY`. CAs print the key in base64url or in base64, with or without padding. */
export function parseBinding(text: string): AccountBinding | null {
  const [, keyId, key] = /^(\S{1,1024}): *([\w+/-]{2,1024})={0,2}$/.exec(text.trim()) ?? []
  if (keyId === undefined || key === undefined) return null
  return { keyId, hmacKey: Buffer.from(key, 'base64url') }
}

/** Reads the binding in a secret. Null if the secret is missing or malformed. */
export function bindingIn(catalog: CatalogReader, secret = ''): AccountBinding | null {
  const data = dataByName(catalog, 'secret', secret)?.body.Spec.Data ?? ''
  return parseBinding(Buffer.from(data, 'base64').toString())
}
