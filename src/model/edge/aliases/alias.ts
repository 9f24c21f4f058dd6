// An alias: names and addresses at which the containers of one network reach the edge.

/** One item of `EdgeSettings.Aliases`. A network has at most one. */
export interface EdgeAlias {
  /** The network's name. */
  readonly Network: string
  /** The id of the node whose engine has this bridge network. Absent for an overlay network. */
  readonly Node?: string
  readonly Names: readonly string[]
  /**
   * Fixed addresses on a bridge network, at most one of each family.
   * Absent: the engine chooses the addresses. The edge dials from them in both cases.
   */
  readonly Addresses?: readonly string[]
  /** The alias's port by the name of an entry point. Other entry points have their own port. */
  readonly Ports?: Readonly<Record<string, number>>
}

/** What identifies an alias. */
export type AliasKey = Pick<EdgeAlias, 'Network' | 'Node'>

/** Whether two aliases are on the same network. */
export const isSameAlias = (a: AliasKey, b: AliasKey): boolean =>
  a.Network === b.Network && a.Node === b.Node

/** Most aliases of a cluster. The reports on all of them must fit into a node's record. */
export const maxAliases = 64

/** Matches the name of a network, or a name on it. */
export const aliasNamePattern: RegExp = /^\w[\w.-]{0,252}$/

/** The label of the idle container that reserves an alias's names and addresses in the engine. */
export const placeholderLabel = 'mesh.edge.alias'

/**
 * The only address on which an internal entry point listens. It is link-local (RFC 3927), so no
 * router forwards to it, even while the node's nftables rules are missing.
 */
export const internalEdgeAddress = '169.254.109.1'

/** The reasons for which an alias is not in effect on a node. */
export const aliasObstacles = [
  'in-use',
  'starting',
  'no-network',
  'no-bridge',
  'no-edge',
  'engine',
  'kernel',
  'closed',
  'root-ingress',
] as const

export type AliasObstacle = (typeof aliasObstacles)[number]

/** Longest `AliasRecord.detail`. */
export const maxAliasDetailLength = 200

/** What a node reports about one alias. */
export interface AliasRecord {
  readonly network: string
  readonly isOverlay?: true
  /** The addresses that the node holds for it. */
  readonly addresses: readonly string[]
  readonly obstacle?: AliasObstacle
  /** The name of the container that is in the way, or the message of the engine or the kernel. */
  readonly detail?: string
}
