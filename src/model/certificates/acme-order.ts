// The kind `acme-order`: the progress of getting a certificate for one name. The object exists from
// the first attempt until the certificate is stored.
import type { Viewer } from '#mesh/catalog/policy.ts'
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { deleteChange, newObject, putChange, toJson, typedBody } from '../catalog-object.ts'
import { servesEdge } from '../cluster/edge-nodes.ts'
import type { AcmeDnsSettings } from '../edge/acme-settings.ts'

/** The catalog kind of ACME orders. */
export const orderKind = 'acme-order'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [orderKind]: AcmeOrder
  }
}

/** Body of a catalog object of kind `acme-order`. A worker receives only `Name` and `Challenge`. */
export interface AcmeOrder {
  readonly Name: string
  /**
   * An operator requested the order, so it runs even if the current certificate is not due for
   * renewal.
   */
  readonly IsForced?: boolean
  readonly Attempt?: OrderAttempt
  readonly Challenge?: PendingChallenge
  readonly Failure?: OrderFailure
}

/** What a new leader needs to continue an order at the CA. */
export interface OrderAttempt {
  readonly Directory: string
  /** The order's URL. */
  readonly Url: string
  /** The key of the future certificate. It is stored before the CA sees it. */
  readonly KeyPem: string
  /** The `hashSettings` with which the order was created. meshd 1.1 stores none. */
  readonly SettingsHash?: number
}

/** The response to a challenge, for as long as the CA may request it. */
export type PendingChallenge = { readonly Token: string } & (
  | { readonly Type: 'http-01'; readonly KeyAuthorization: string }
  | { readonly Type: 'tls-alpn-01'; readonly ChainPem: string; readonly KeyPem: string }
  /**
   * A TXT record. The DNS provider is stored with it, so that the record can be removed after the
   * settings have changed.
   */
  | {
      readonly Type: 'dns-01'
      readonly Fqdn: string
      readonly Value: string
      readonly Dns: AcmeDnsSettings
    }
)

/** The last failure of an order. */
export interface OrderFailure {
  /** The number of consecutive failures. */
  readonly Count: number
  readonly Message: string
  readonly AtMs: number
  readonly RetryAtMs: number
  /** Identifies the settings that failed. With other settings, the order is retried at once. */
  readonly SettingsHash: number
  /** The directory of the CA, if that CA demanded the wait. Only another CA is tried earlier. */
  readonly LimitedBy?: string
}

/** An order in the catalog. */
export interface OrderView {
  readonly id: string
  readonly version: number
  readonly body: AcmeOrder
}

/** Returns the catalog claim that allows only one order for a name in the whole cluster. */
const claimOf = (name: string): string => `${orderKind}/${name}`

const orderView = (object: StoredObject): OrderView => ({
  id: object.id,
  version: object.version,
  body: typedBody(orderKind, object),
})

/** Lists all orders, the oldest first. */
export const ordersOf = (catalog: CatalogReader): OrderView[] =>
  catalog.list(orderKind).map(orderView)

/** Looks up the order for a name. */
export function orderFor(catalog: CatalogReader, name: string): OrderView | undefined {
  const holder = catalog.holder(claimOf(name))
  const object = holder && catalog.get(orderKind, holder.id)
  return object && orderView(object)
}

/** Builds the change that writes an order. `version` is the one that was read, or null if none. */
export function putOrder(id: string, version: number | null, order: AcmeOrder): Change {
  return putChange(newObject(orderKind, id, order, [claimOf(order.Name)]), version ?? undefined)
}

/** Builds the change that removes an order, unless it has changed. */
export const deleteOrder = (id: string, version: number | null): Change =>
  deleteChange(orderKind, id, version)

/** Returns what a worker may see of an order: a challenge to which it must respond. */
export function projectOrder(
  object: StoredObject,
  { catalog, worker }: Viewer,
): StoredObject | undefined {
  const { Name, Challenge } = orderView(object).body
  if (Challenge === undefined || Challenge.Type === 'dns-01') return undefined
  if (!servesEdge(catalog, worker)) return undefined
  return { ...object, body: toJson({ Name, Challenge }) }
}
