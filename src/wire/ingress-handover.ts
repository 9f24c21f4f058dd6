// What passes from an ingress process to the one that replaces it. The two are of different builds,
// so every name here is a wire name and must not change.

import * as z from 'zod'

/** How long a replaced ingress may keep its connections. */
export const defaultHandoverTimeoutMs = 3_600_000

/** A new ingress takes over after this time, even if it lacks a peer that the old ingress reaches. */
export const maxTakeoverWaitMs = 120_000

/** Validates a `HeldAddress`. */
export const heldAddressSchema = z.object({
  protocol: z.enum(['tcp', 'udp']),
  host: z.string().max(64),
  port: z.int().min(1).max(65_535),
  /** The descriptors of its sockets, one for each worker. Empty if they cannot be passed on. */
  fds: z.array(z.int32().min(0)).max(256),
})

/** An address at which an ingress process listens. */
export type HeldAddress = z.infer<typeof heldAddressSchema>

const activation = z.object({
  /** The first descriptor is the bound control socket. Otherwise the ingress binds it. */
  hasControlSocket: z.boolean(),
  /** The addresses of the ingress that it replaces, in the order of their descriptors, or null. */
  inherited: z
    .array(heldAddressSchema.omit({ fds: true }).extend({ socketCount: z.int().min(0) }))
    .nullable(),
})

/** Describes the descriptors that the daemon has sent to a standby, on `descriptorChannelFd`. */
export type Activation = z.infer<typeof activation>

/** Returns the text that activates a standby on its standard input. */
export const encodeActivation = (content: Activation): string => `serve\n${JSON.stringify(content)}`

/**
 * Parses the text of `encodeActivation`, and assigns the received descriptors to the control socket
 * and the inherited addresses. The first line alone stands for no descriptors.
 *
 * @param receive - Returns the descriptors. It is called only if some are expected.
 * @throws Error if the text is malformed.
 */
export function decodeActivation(
  text: string,
  receive: () => number[],
): { readonly controlFd: number | null; readonly inherited: HeldAddress[] | null } {
  const json = text.slice(text.indexOf('\n') + 1)
  if (json === '') return { controlFd: null, inherited: null }
  const { hasControlSocket, inherited } = activation.parse(JSON.parse(json))
  const fds = hasControlSocket || inherited?.some((it) => it.socketCount > 0) ? receive() : []
  const controlFd = hasControlSocket ? (fds.shift() ?? null) : null
  const held = inherited?.map(({ socketCount, ...address }) => {
    return { ...address, fds: fds.splice(0, socketCount) }
  })
  return { controlFd, inherited: held ?? null }
}
