import type { Clock } from '#mesh/base/clock.ts'

/**
 * Writes the TXT records of DNS-01 challenges. Both calls are idempotent, because a new leader
 * repeats them, and leave other values alone: `a.test` and `*.a.test` share one record name. They
 * reject with MeshError `acme/failed`, whose message never has the credentials.
 */
export interface DnsProvider {
  /**
   * Adds a TXT record with this value.
   *
   * @param fqdn - The record's name, without the final dot.
   */
  present(fqdn: string, value: string): Promise<void>
  cleanUp(fqdn: string, value: string): Promise<void>
}

/** The clock, and the signal that cancels a call. */
export interface DnsCallContext {
  readonly clock: Clock
  readonly signal: AbortSignal
}

/**
 * TTL of a challenge's TXT record. Short, so that a resolver's cache does not hide the next
 * challenge.
 */
export const recordTtlSeconds = 60

/** Lists a name and its parents, the longest first: the zones that may hold it. */
export const enclosingNames = (fqdn: string): string[] =>
  fqdn.split('.').map((_label, at, labels) => labels.slice(at).join('.'))
