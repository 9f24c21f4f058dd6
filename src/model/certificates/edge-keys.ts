// The keys that the leader generates for the edge. Each of the two kinds has one object, whose id
// is the kind.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { getBody, toJson } from '../catalog-object.ts'
import { isValidAt, renewalTimeMs, type CertifiedKey } from './certificate.ts'

/** The catalog kind of `EdgeKeys`. */
export const edgeKeysKind = 'edge-keys'
const accountKind = 'acme-account'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [edgeKeysKind]: EdgeKeys
    readonly 'acme-account': { readonly KeyPem: string }
  }
}

/** The keys that every node needs for TLS. */
export interface EdgeKeys {
  /** Self-signed. */
  readonly DefaultCertificate: CertifiedKey
  /** Session ticket keys in Base64: the one that encrypts, the next one, and the previous one. */
  readonly TicketKeys: readonly string[]
  readonly TicketKeysAtMs: number
}

/** Sources of new keys. Pure code has no randomness of its own. */
export interface KeyGenerator {
  privateKey(): string
  ticketKey(): string
  defaultCertificate(nowMs: number): CertifiedKey
}

/** A stolen ticket key decrypts recorded TLS 1.2 sessions, so each is used only this long. */
const ticketKeyPeriodMs = 12 * 3600 * 1000

/** Returns the keys, or undefined until the edge has been enabled for the first time. */
export const edgeKeysOf = (catalog: CatalogReader): EdgeKeys | undefined =>
  getBody(catalog, edgeKeysKind, edgeKeysKind)

/** Returns the private key of the cluster's ACME account. Only managers have it. */
export const accountKeyOf = (catalog: CatalogReader): string | undefined =>
  getBody(catalog, accountKind, accountKind)?.KeyPem

/**
 * Returns the changes that create missing keys and rotate old ones. A ticket key is distributed one
 * period before it encrypts, so a node that is behind can decrypt the tickets of the others.
 */
export function refreshKeys(
  catalog: CatalogReader,
  nowMs: number,
  generate: KeyGenerator,
): Change[] {
  const changes: Change[] = []
  if (accountKeyOf(catalog) === undefined) {
    changes.push(put(catalog, accountKind, { KeyPem: generate.privateKey() }))
  }
  const keys = edgeKeysOf(catalog)
  // The absolute value keeps a clock that was set back from stalling the rotation.
  if (keys !== undefined && Math.abs(nowMs - keys.TicketKeysAtMs) < ticketKeyPeriodMs)
    return changes
  const [current, next = generate.ticketKey()] = keys?.TicketKeys ?? []
  const isFresh =
    keys !== undefined &&
    isValidAt(keys.DefaultCertificate, nowMs) &&
    nowMs < renewalTimeMs(keys.DefaultCertificate)
  const rotated: EdgeKeys = {
    DefaultCertificate: isFresh ? keys.DefaultCertificate : generate.defaultCertificate(nowMs),
    TicketKeys: [next, generate.ticketKey(), ...(current === undefined ? [] : [current])],
    TicketKeysAtMs: nowMs,
  }
  return [...changes, put(catalog, edgeKeysKind, rotated)]
}

function put(catalog: CatalogReader, kind: string, body: object): Change {
  const object = { kind, id: kind, claims: [], body: toJson(body) }
  const ifVersion = catalog.get(kind, kind)?.version
  return ifVersion === undefined
    ? { kind: 'create', object }
    : { kind: 'update', object, ifVersion }
}
