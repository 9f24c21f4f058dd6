// The response of `GET /mesh/calls`. Field names are wire names.

/** All calls from one caller to one port of a service on one network, with one verdict. */
export interface ApiServiceCall {
  /** The name of a service, or a description of a stand-alone container. */
  readonly From: string
  /** Null for a stand-alone container. */
  readonly FromServiceID: string | null
  readonly To: string
  readonly ToServiceID: string
  readonly Network: string
  readonly Port: number
  readonly Protocol: 'tcp' | 'udp'
  /** The time of the caller's last packet. */
  readonly LastAt: string
  readonly WasRefused: boolean
  /** The number of refused packets. 0 for an answered call. */
  readonly Tries: number
  /** Whether the present rules allow such a call. */
  readonly IsAllowed: boolean
}

/** Who has called whom on the overlay networks. */
export interface CallReport {
  /** When the calls were collected. */
  readonly At: string
  readonly WatchedSeconds: number
  readonly Calls: readonly ApiServiceCall[]
  /** With `suggest`: for each service, the label that admits exactly the callers that it has answered. */
  readonly Suggestions?: readonly { readonly Service: string; readonly Label: string }[]
  /** The nodes whose calls may be missing, and the suggestions that admit every container. */
  readonly Warnings: readonly string[]
}
