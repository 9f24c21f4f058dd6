import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import {
  parseDaemonAddress,
  type ClientCredentials,
  type DaemonAddress,
} from '../../api-client/daemon-address.ts'
import { MeshClient } from '../../api-client/mesh-client.ts'
import { fileError, invalidValue, usageError } from './command-error.ts'
import type { CliIo } from './session.ts'
import { findContext, readContexts, type CliContext } from './context-store.ts'

/** The flags that select a daemon. They are filled in while the command line is parsed. */
export interface ConnectionFlags {
  host?: string
  context?: string
  tlsDir?: string
}

/** What a command that needs no daemon gets in place of a session. */
export interface LocalSession {
  readonly io: CliIo
  readonly connection: ConnectionFlags
}

/**
 * Returns the context that a command uses. Flags come before the environment, and a host before a
 * context, as in Docker. An address gives a context without a name.
 *
 * @throws CommandError if the flags conflict, or if the context does not exist.
 */
export function selectContext(flags: ConnectionFlags, env: CliIo['env']): CliContext {
  if (flags.host !== undefined && flags.context !== undefined) {
    throw usageError('use either --host or --context, not both')
  }
  const envHost = flags.context === undefined ? env['MESH_HOST'] || undefined : undefined
  const host = flags.host ?? envHost
  if (host !== undefined) {
    const tlsDir = flags.tlsDir ?? env['MESH_TLS_DIR']
    return { name: '', endpoints: host.split(','), ...(tlsDir && { tls: readCredentials(tlsDir) }) }
  }
  const file = readContexts(env)
  const context = findContext(file, flags.context ?? (env['MESH_CONTEXT'] || file.current))
  return flags.tlsDir === undefined ? context : { ...context, tls: readCredentials(flags.tlsDir) }
}

/** Prints the selected context if the user has saved several, and so may mean another cluster. */
export function announceContext({ io, connection }: LocalSession): void {
  const { name } = selectContext(connection, io.env)
  if (name !== '' && readContexts(io.env).contexts.length > 1) io.err(`using context ${name}\n`)
}

/** Creates a client for the selected context. It connects on the first call. */
export const openClient = (flags: ConnectionFlags, env: CliIo['env']): MeshClient =>
  new MeshClient(...addressesOf(selectContext(flags, env)))

/**
 * Parses the endpoints of a context, and gives each `tcp://` address the context's certificate.
 *
 * @throws CommandError (usage) if an endpoint is malformed.
 */
export function addressesOf({ endpoints, tls }: CliContext): DaemonAddress[] {
  return endpoints.map((text) => {
    const address = parseDaemonAddress(text)
    if (address !== null) return address.kind === 'tcp' && tls ? { ...address, tls } : address
    throw invalidValue(
      'host',
      text,
      'write it as unix:///run/meshd.sock, tcp://host:port or ssh://user@host',
    )
  })
}

/**
 * Reads `ca.pem`, `cert.pem` and `key.pem`, the names that Docker uses.
 *
 * @throws CommandError (usage) if one cannot be read.
 */
export function readCredentials(directory: string): ClientCredentials {
  const read = (name: string): string => {
    const path = join(directory, `${name}.pem`)
    try {
      const text = readFileSync(path, 'utf8')
      if (text.includes('-----BEGIN ')) return text
      throw new Error('it is not a PEM file')
    } catch (error) {
      throw fileError(`cannot read ${path}`, error)
    }
  }
  return { ca: read('ca'), cert: read('cert'), key: read('key') }
}
