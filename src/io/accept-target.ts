import type { Acceptor } from './loop.ts'

/** Where a client came in. */
export interface AcceptTarget {
  readonly port: number
  readonly acceptor: Acceptor
}
