import { mkdirSync, readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { saveFile } from '#platform/runtime/save-file.ts'
import type { ClientCredentials } from '../../api-client/daemon-address.ts'
import { CommandError, exitCodes, fileError } from './command-error.ts'
import type { CliIo } from './session.ts'

/** A saved way to reach a cluster. */
export interface CliContext {
  readonly name: string
  /** The addresses of daemons, in the syntax of `-H`. They are tried in order. */
  readonly endpoints: readonly string[]
  /** The client's certificate, key and CA for the `tcp://` endpoints. */
  readonly tls?: ClientCredentials
}

/** The content of `contexts.json`. */
export interface ContextFile {
  readonly current: string
  readonly contexts: readonly CliContext[]
}

/** The context that always exists: the daemon of this machine. */
export const defaultContext: CliContext = { name: 'default', endpoints: ['unix:///run/meshd.sock'] }

type Env = CliIo['env']

function pathOf(env: Env): string {
  const configHome = env['XDG_CONFIG_HOME'] || join(env['HOME'] || homedir(), '.config')
  return join(env['MESH_CONFIG'] || join(configHome, 'meshctl'), 'contexts.json')
}

/**
 * Reads the user's `contexts.json`. Without that file, there is only the default context.
 *
 * @throws CommandError (usage) if the file exists but cannot be read or is malformed.
 */
export function readContexts(env: Env): ContextFile {
  const path = pathOf(env)
  try {
    const file = JSON.parse(readFileSync(path, 'utf8')) as ContextFile
    const isValid = ({ name, endpoints }: CliContext): boolean =>
      typeof name === 'string' && Array.isArray(endpoints) && endpoints.length > 0
    if (typeof file.current === 'string' && file.contexts.every(isValid)) return file
    throw new Error('it is not a list of contexts; correct or remove it')
  } catch (error) {
    if ((error as { code?: string }).code === 'ENOENT') {
      return { current: defaultContext.name, contexts: [] }
    }
    throw fileError(`cannot read ${path}`, error)
  }
}

/**
 * Replaces the user's `contexts.json` atomically. Only its owner can read it, because it holds
 * private keys.
 */
export function writeContexts(env: Env, file: ContextFile): void {
  const path = pathOf(env)
  try {
    mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
    saveFile(path, `${JSON.stringify(file, null, 2)}\n`, 'replace')
  } catch (error) {
    throw fileError(`cannot write ${path}`, error)
  }
}

/**
 * Returns the context with this name, which may be the default context.
 *
 * @throws CommandError (not found) if there is none.
 */
export function findContext({ contexts }: ContextFile, name: string): CliContext {
  const found = [defaultContext, ...contexts].find((context) => context.name === name)
  if (found !== undefined) return found
  const hint = 'list the contexts with `meshctl context ls`'
  throw new CommandError(exitCodes.notFound, { what: `context ${name} not found`, hint })
}
