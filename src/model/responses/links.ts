// The response of `GET /mesh/stats/nodes/{}`. Field names are wire names.

/** What a node has measured on its data path to one other node. */
export interface LinkFigures {
  /** The median of the tunnels' last round trips. Null until a PING has been answered. */
  readonly RoundTripMs: number | null
  /** The bytes of tunnels and of overlay networks, without the daemons' own traffic. */
  readonly SentBytesPerSecond: number
  readonly ReceivedBytesPerSecond: number
}

/** A node's own figures, by the id of the other node. */
export type LinkReport = readonly (readonly [string, LinkFigures])[]

/** The link from a node to the node `NodeID`. Whatever is not known is null. */
export interface ApiNodeLink {
  readonly NodeID: string
  readonly Name: string
  /** How the node reaches the other node. */
  readonly Outbound: ApiPath | null
  /** How the other node reaches the node. */
  readonly Inbound: ApiPath | null
  readonly Figures: LinkFigures | null
}

/** A `PeerPath`. `Relay` is the name of the node in between. */
export interface ApiPath {
  readonly Kind: 'direct' | 'call-back' | 'relayed' | 'none'
  readonly Relay?: string
}

/** The links of one node to all other nodes. */
export interface NodeLinks {
  readonly Links: readonly ApiNodeLink[]
  /** Why the node has reported no figures, as a phrase that follows its name. */
  readonly Error?: string
}
