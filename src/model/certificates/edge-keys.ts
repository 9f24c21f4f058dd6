// The keys that the leader generates for the edge. Each of the two kinds has one object, whose id
// is the kind.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { getBody, newObject, putChange } from '../catalog-object.ts'
import { servesEdge } from '../cluster/edge-nodes.ts'
import { jsonEqual } from '../json-equal.ts'
import { nodesOf } from '../node.ts'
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

/** The keys that the nodes of the edge need for TLS. */
export interface EdgeKeys {
  /** The self-signed certificate that is served for names without a certificate. */
  readonly DefaultCertificate: CertifiedKey
  /** Session ticket keys in Base64: the one that encrypts, the next one, and the previous one. */
  readonly TicketKeys: readonly string[]
  readonly TicketKeysAtMs: number
  /** The ids of the nodes that have the ticket keys. */
  readonly Holders: readonly string[]
}

/** Sources of new keys. Pure code has no randomness of its own. */
export interface KeyGenerator {
  accountKey(): string
  ticketKey(): string
  defaultCertificate(nowMs: number): CertifiedKey
}

/**
 * Interval at which the session ticket key is rotated, because a stolen key decrypts recorded TLS
 * 1.2 sessions.
 */
const ticketKeyPeriodMs = 12 * 3600 * 1000

/** Returns the keys, or undefined until the edge has been enabled for the first time. */
export const edgeKeysOf = (catalog: CatalogReader): EdgeKeys | undefined =>
  getBody(catalog, edgeKeysKind, edgeKeysKind)

/** Returns the private key of the cluster's ACME account. Only managers have it. */
export const accountKeyOf = (catalog: CatalogReader): string | undefined =>
  getBody(catalog, accountKind, accountKind)?.KeyPem

/** Returns a number that changes when the ACME account is replaced. */
export const accountVersionOf = (catalog: CatalogReader): number | undefined =>
  catalog.get(accountKind, accountKind)?.version

/** Builds the change that stores a new account key. To a CA, a new key is a new account. */
export function replaceAccount(catalog: CatalogReader, generate: KeyGenerator): Change {
  return put(catalog, accountKind, { KeyPem: generate.accountKey() })
}

/**
 * Lists the ids of the nodes that get the edge's keys: the edge nodes, and the managers, which have
 * the whole catalog.
 */
const holdersOf = (catalog: CatalogReader): string[] =>
  nodesOf(catalog).flatMap(({ id, role }) =>
    role === 'manager' || servesEdge(catalog, id) ? id : [],
  )

/**
 * Whether the set of nodes that get the edge's keys has changed since `refreshKeys` recorded it.
 * False while there are no keys.
 */
export function haveHoldersChanged(catalog: CatalogReader): boolean {
  const keys = edgeKeysOf(catalog)
  return keys !== undefined && !jsonEqual(keys.Holders, holdersOf(catalog))
}

/**
 * Returns the changes that create missing keys and rotate old ones. A ticket key is distributed one
 * period before it encrypts, so a node that is behind can decrypt the tickets of the others.
 * When a node that has them is removed, or no longer gets them, all ticket keys are replaced at once.
 */
export function refreshKeys(
  catalog: CatalogReader,
  nowMs: number,
  generate: KeyGenerator,
): Change[] {
  const changes: Change[] = []
  if (accountKeyOf(catalog) === undefined) {
    changes.push(replaceAccount(catalog, generate))
  }

  const keys = edgeKeysOf(catalog)
  const Holders = holdersOf(catalog)
  const retained = new Set(keys?.Holders).isSubsetOf(new Set(Holders)) ? keys : undefined
  // The absolute value keeps a clock that was set back from stalling the rotation.
  if (retained !== undefined && Math.abs(nowMs - retained.TicketKeysAtMs) < ticketKeyPeriodMs) {
    if (jsonEqual(retained.Holders, Holders)) return changes
    return [...changes, put(catalog, edgeKeysKind, { ...retained, Holders })]
  }

  // Rotate the ticket keys, and renew the default certificate if it is due.
  const [current, next = generate.ticketKey()] = retained?.TicketKeys ?? []
  const isFresh =
    keys !== undefined &&
    isValidAt(keys.DefaultCertificate, nowMs) &&
    nowMs < renewalTimeMs(keys.DefaultCertificate)
  const rotated: EdgeKeys = {
    DefaultCertificate: isFresh ? keys.DefaultCertificate : generate.defaultCertificate(nowMs),
    TicketKeys: [next, generate.ticketKey(), ...(current === undefined ? [] : [current])],
    TicketKeysAtMs: nowMs,
    Holders,
  }
  return [...changes, put(catalog, edgeKeysKind, rotated)]
}

function put(catalog: CatalogReader, kind: string, body: object): Change {
  return putChange(newObject(kind, kind, body), catalog.get(kind, kind)?.version)
}
