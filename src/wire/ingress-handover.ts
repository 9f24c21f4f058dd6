// What passes from an ingress process to the one that replaces it. The two are of different builds,
// so every name here is a wire name and must not change.

import * as z from 'zod'

/** How long a replaced ingress may keep its connections. */
export const defaultHandoverTimeoutMs = 3_600_000

/** Validates a `HeldAddress`. */
export const heldAddressSchema = z.object({
  protocol: z.enum(['tcp', 'udp']),
  host: z.string(),
  port: z.int().min(1).max(65_535),
  /** The descriptors of its sockets, one for each worker. Empty if they cannot be passed on. */
  fds: z.array(z.int().min(0)),
})

/** An address at which an ingress process listens. */
export type HeldAddress = z.infer<typeof heldAddressSchema>

const inheritedAddress = heldAddressSchema.extend({ pid: z.int() })

/** An address that the process `pid` holds, and that its successor takes over. */
export type InheritedAddress = z.infer<typeof inheritedAddress>

/**
 * Returns the text that activates a standby on its standard input.
 *
 * @param inherited - Null if it replaces no running ingress.
 */
export const encodeActivation = (inherited: readonly InheritedAddress[] | null): string =>
  `serve\n${inherited === null ? '' : JSON.stringify(inherited)}`

/**
 * The inverse of `encodeActivation`.
 *
 * @throws Error if the text is malformed.
 */
export function decodeActivation(text: string): readonly InheritedAddress[] | null {
  const json = text.slice(text.indexOf('\n') + 1)
  return json === '' ? null : z.array(inheritedAddress).parse(JSON.parse(json))
}
