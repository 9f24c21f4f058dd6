// The `receiver` kind: a URL that gets notifications.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { nameClaim, typedBody } from '../catalog-object.ts'

/** The catalog kind of notification receivers. Each claims its name. */
export const receiverKind = 'receiver'

/**
 * The formats in which notifications can be sent. `slack` is the JSON of Slack's incoming webhooks,
 * which other chat servers accept too.
 */
export const messageFormats = [
  'json',
  'slack',
  'ntfy',
  'discord',
  'gotify',
  'teams',
  'email',
] as const

export type MessageFormat = (typeof messageFormats)[number]

/** The formats that are sent by HTTP. */
export type WebhookFormat = Exclude<MessageFormat, 'email'>

/**
 * The form of a receiver's name. No URL matches it, so a URL that is given in place of a name is
 * never sent or logged as a name.
 */
export const receiverNamePattern: RegExp = /^[a-z0-9][\w.-]{0,63}$/i

/** A destination for notifications, as the catalog stores it. */
export interface NotifyReceiver {
  /** The id of the catalog object. */
  readonly ID: string
  readonly Name: string
  readonly Format: MessageFormat
  /** The URL to which notifications are sent. It is a secret. */
  readonly Url: string
  /** The part of the URL that may be shown, such as `https://*.slack.com`. */
  readonly Address: string
  /** The secret key that signs messages of the format `json`: `whsec_` and the key in base64. */
  readonly SigningKey?: string
  /** The roots to trust in place of the public ones. */
  readonly CaPem?: string
  /** The cluster that sends to it. A copy that is restored elsewhere, as for staging, does not. */
  readonly ClusterID: string
}

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [receiverKind]: NotifyReceiver
  }
}

/** Lists all receivers in order of creation. */
export const receiversOf = (catalog: CatalogReader): NotifyReceiver[] =>
  catalog.list(receiverKind).map((object) => typedBody(receiverKind, object))

/** Looks up a receiver through its name claim, ignoring case. */
export function receiverByName(catalog: CatalogReader, name: string): NotifyReceiver | undefined {
  const holder = catalog.holder(nameClaim(receiverKind, name))
  return receiversOf(catalog).find(({ ID }) => ID === holder?.id)
}
