import type { ListenerHandler } from './loop.ts'

/** Where a client came in. */
export interface AcceptTarget {
  readonly port: number
  readonly acceptor: ListenerHandler
}
