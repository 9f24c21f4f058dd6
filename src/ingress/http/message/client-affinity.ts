// NTLM and Negotiate authenticate a connection, not a request (RFC 4559 §6). The server takes every
// later request on that connection for the same user's, so no other client may ever get it.
import { ascii } from './char-classes.ts'
import type { HeaderFields } from './message.ts'

/**
 * The authentication schemes that log in a connection. They are matched as prefixes, because
 * servers differ in what may follow. `nego` covers `Nego2` too.
 */
const encodedSchemes = ['ntlm', 'nego', 'kerberos'].map(ascii)
const encodedNames = { request: ascii('authorization'), response: ascii('www-authenticate') }

/**
 * Whether a message has credentials or a challenge of NTLM, Negotiate or Kerberos. It does not
 * allocate.
 */
export function hasConnectionAuth(fields: HeaderFields, kind: 'request' | 'response'): boolean {
  const name = encodedNames[kind]
  for (let index = 0; index < fields.fieldCount; index++) {
    if (!fields.equalsIgnoreCase(fields.nameFrom(index), fields.nameTo(index), name)) continue
    const from = fields.valueFrom(index)
    for (const scheme of encodedSchemes) {
      const to = Math.min(from + scheme.length, fields.valueTo(index))
      if (fields.equalsIgnoreCase(from, to, scheme)) return true
    }
  }
  return false
}

/**
 * Identifies one client connection as the owner of private upstream connections, and remembers the
 * tasks at which it authenticates. Its subrequests share it.
 */
export class ClientAffinity {
  /** The client's connection has ended, so its private connections must end too. */
  isClosed = false
  /** The id of the task that the client is bound to, by upstream key. Null for most clients. */
  #tasks: Map<string, string> | null = null

  /**
   * Returns the task that the client is bound to, or null unless it uses connection-based
   * authentication with this upstream.
   */
  taskOf(upstreamKey: string): string | null {
    return this.#tasks?.get(upstreamKey) ?? null
  }

  bind(upstreamKey: string, task: string): void {
    this.#tasks ??= new Map()
    this.#tasks.set(upstreamKey, task)
  }

  close(): void {
    this.isClosed = true
  }
}
