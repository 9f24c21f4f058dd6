// `meshctl context`. These commands need no daemon.
import { conflictError, invalidValue, usageError } from '../session/command-error.ts'
import { printListing, printObjects, type ListingOptions } from '../output/listing.ts'
import { addressesOf, readCredentials, type LocalSession } from '../session/connection.ts'
import {
  defaultContext,
  findContext,
  readContexts,
  writeContexts,
  type CliContext,
} from '../session/context-store.ts'

const currentName = ({ io, connection }: LocalSession): string =>
  connection.context ?? (io.env['MESH_CONTEXT'] || readContexts(io.env).current)

/**
 * Checks the name of a context.
 *
 * @throws CommandError (usage) if a context cannot have this name.
 */
export function requireContextName(name: string): void {
  if (!/^[a-zA-Z0-9][\w.+-]{0,63}$/.test(name)) {
    throw invalidValue('context name', name, 'use letters, digits and _.+-')
  }
}

/**
 * `context create` and `context update`: saves the endpoints and the certificate of a context. An
 * update keeps what is not given.
 */
export function saveContext(
  { io, connection: { tlsDir } }: LocalSession,
  action: 'create' | 'update',
  name: string,
  endpoints: readonly string[],
): void {
  requireContextName(name)
  if (name === defaultContext.name) throw usageError('the default context cannot be changed')
  const file = readContexts(io.env)
  const others = file.contexts.filter((context) => context.name !== name)
  if (action === 'create' && others.length < file.contexts.length) {
    const hint = `change it with \`meshctl context update ${name}\``
    throw conflictError(`context ${name} already exists`, hint)
  }

  const context: CliContext = {
    ...(action === 'update' ? findContext(file, name) : { name, endpoints }),
    ...(endpoints.length > 0 && { endpoints: endpoints.flatMap((text) => text.split(',')) }),
    ...(tlsDir !== undefined && { tls: readCredentials(tlsDir) }),
  }
  if (addressesOf(context).some((address) => address.kind === 'tcp' && address.tls === undefined)) {
    throw usageError(
      'a tcp:// endpoint needs a certificate',
      'pass the folder of `meshctl user add` as --tls-dir',
    )
  }

  writeContexts(io.env, { ...file, contexts: [...others, context] })
  io.out(`${name}\n`)
}

export function useContext({ io }: LocalSession, name: string): void {
  const file = readContexts(io.env)
  writeContexts(io.env, { ...file, current: findContext(file, name).name })
  io.out(`${name}\n`)
  const override = ['MESH_HOST', 'MESH_CONTEXT'].find((variable) => io.env[variable])
  if (override !== undefined) io.err(`warning: ${override} is set, and overrides this context\n`)
}

export const showContext = (session: LocalSession): void =>
  session.io.out(`${currentName(session)}\n`)

/** `context ls`: lists the contexts, and marks the current context. */
export function listContexts(session: LocalSession, flags: ListingOptions): void {
  const current = currentName(session)
  const contexts = readContexts(session.io.env).contexts.toSorted((a, b) =>
    a.name.localeCompare(b.name),
  )
  const rows = [defaultContext, ...contexts].map(({ name, endpoints }) => ({
    fields: {
      ID: name,
      Name: name,
      Current: String(name === current),
      Endpoints: endpoints.join(','),
    },
    tableOverrides: { Name: name === current ? `${name} *` : name },
  }))
  printListing(session.io, { Name: 'NAME', Endpoints: 'ENDPOINTS' }, rows, flags)
}

/**
 * `context inspect`: prints the endpoints and the certificate of contexts, but not the private key.
 */
export function inspectContexts(
  session: LocalSession,
  names: readonly string[],
  flags: { readonly format?: string },
): void {
  const file = readContexts(session.io.env)
  const objects = (names.length === 0 ? [currentName(session)] : names)
    .map((name) => findContext(file, name))
    .map(({ name, endpoints, tls }) => ({
      Name: name,
      Endpoints: endpoints,
      Certificate: tls?.cert ?? '',
    }))
  printObjects(session.io, objects, flags)
}

/**
 * `context rm`: removes saved contexts. The current context is removed only with `--force`, as in
 * Docker.
 */
export function removeContexts(
  { io }: LocalSession,
  names: readonly string[],
  flags: { readonly force?: boolean },
): void {
  const file = readContexts(io.env)
  for (const name of names) findContext(file, name)
  if (names.includes(defaultContext.name)) throw usageError('the default context cannot be removed')
  const isCurrent = names.includes(file.current)
  if (isCurrent && flags.force !== true) {
    const hint = 'select another one with `meshctl context use`, or add --force'
    throw conflictError(`context ${file.current} is in use`, hint)
  }
  const contexts = file.contexts.filter(({ name }) => !names.includes(name))
  writeContexts(io.env, { current: isCurrent ? defaultContext.name : file.current, contexts })
  io.out(`${names.join('\n')}\n`)
}
