// Signs certificates and certificate requests. This is apart from `key-types.ts`, so that meshctl and
// the ingress, which load that file, do not load the ASN.1 library too.
import type { KeyObject } from 'node:crypto'
import * as der from './der.ts'
import { keyTypeOf, signatureOidOf, signWith } from './key-types.ts'

/** Returns the AlgorithmIdentifier of what `signWith` makes with this key (RFC 5280 §4.1.1.2). */
export function signatureAlgorithmOf(key: KeyObject): der.Der {
  const parameters = keyTypeOf(key) === 'RSA' ? [der.nullValue()] : []
  return der.sequence(der.oid(signatureOidOf(key)), ...parameters)
}

/** Signs the body of a certificate or of a PKCS#10 request, and returns the whole as DER. */
export function signDer(privateKey: KeyObject, body: der.Der): Uint8Array {
  const signature = der.bits(signWith(privateKey, der.toBytes(body)))
  return der.toBytes(der.sequence(body, signatureAlgorithmOf(privateKey), signature))
}
