// Finds the user's login for a registry, in the places where Docker's command line looks.
import { spawnSync } from 'node:child_process'
import { readFileSync, statSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { parseJsonObject } from '#mesh/base/json.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { canonicalHost, dockerHub, hostOfImage } from '#model/formats/registry-auth.ts'
import type { Session } from '../session/session.ts'

/** One login in Docker's `config.json`. `auth` is `USER:PASSWORD` in base64, and outranks those two. */
interface AuthEntry {
  readonly auth?: string
  readonly username?: string
  readonly password?: string
  readonly identitytoken?: string
  readonly registrytoken?: string
}

interface DockerConfig {
  readonly auths?: Readonly<Record<string, AuthEntry | null>> | null
  readonly credsStore?: string
  readonly credHelpers?: Readonly<Record<string, string>>
}

const dockerHubKey = 'https://index.docker.io/v1/'
const helperTimeoutMs = 10_000

/**
 * Returns the credentials that `docker login` saved for the image's registry, encoded for the
 * `X-Registry-Auth` header. Returns null if there are none. If they cannot be read, it warns and returns
 * undefined, which must not clear stored ones.
 */
export function registryLogin(
  image: string,
  io: Pick<Session['io'], 'env' | 'err'>,
): string | null | undefined {
  const registry = registryOf(image)
  let login: object | null
  try {
    login = findLogin(registry, io)
  } catch (error) {
    io.err(
      `warning: your login for ${registry} cannot be read, so none is sent, ` +
        `and stored credentials are not changed: ${errorMessage(error)}\n`,
    )
    return undefined
  }

  if (login === null) return null
  const encoded = Buffer.from(JSON.stringify({ ...login, serveraddress: registry }))
  // base64url with padding, because the engine ignores credentials without it.
  return encoded.toString('base64').replaceAll('+', '-').replaceAll('/', '_')
}

/**
 * Looks in `DOCKER_AUTH_CONFIG`, and then asks the credential helper or reads `config.json`.
 *
 * @throws If a place that may have the login cannot be read.
 */
function findLogin(registry: string, { env }: Pick<Session['io'], 'env'>): object | null {
  const variable = parseJsonObject(env['DOCKER_AUTH_CONFIG']?.trim() || '{}')
  const given = storedLogin(variable ?? {}, registry)
  if (given !== null) return given

  const config = readConfig(env['DOCKER_CONFIG'] || join(env['HOME'] || homedir(), '.docker'))
  const helper = config.credHelpers?.[registry] ?? config.credsStore
  const saved = helper ? helperLogin(helper, registry, env) : storedLogin(config, registry)
  if (saved === null && variable === null) {
    throw new Error('DOCKER_AUTH_CONFIG is not a JSON object')
  }
  return saved
}

/** Returns the key under which `docker login` saves the credentials for an image's registry. */
export function registryOf(image: string): string {
  const host = hostOfImage(image)
  return host === dockerHub || host === 'index.docker.io' ? dockerHubKey : host
}

/**
 * Reads Docker's `config.json` in `directory`. A missing or blank file counts as empty.
 *
 * @throws If the file exists and cannot be read. The error does not quote its text.
 */
function readConfig(directory: string): DockerConfig {
  const path = join(directory, 'config.json')
  if (statSync(path, { throwIfNoEntry: false }) === undefined) return {}
  const config = parseJsonObject(readFileSync(path, 'utf8').trim() || '{}')
  if (config === null) throw new Error(`${path} is not a JSON object`)
  return config
}

/** Returns the login under the registry's own key, or else under a URL with its host. */
function storedLogin({ auths }: DockerConfig, registry: string): object | null {
  const keys = Object.keys(auths ?? {}).filter(
    (key) => canonicalHost(key) === canonicalHost(registry),
  )
  const logins = [registry, ...keys].map((key) => loginIn(auths?.[key] ?? {}))
  return logins.find((login) => Object.values(login).some(Boolean)) ?? null
}

function loginIn({ auth, username, password, identitytoken, registrytoken }: AuthEntry): object {
  if (identitytoken) return { identitytoken }
  if (!auth) return { username, password, registrytoken }
  const [user, ...rest] = Buffer.from(auth, 'base64').toString('utf8').split(':')
  return { username: user, password: rest.join(':'), registrytoken }
}

/**
 * Runs a Docker credential helper, which reads the registry on stdin and prints JSON. Returns null if
 * it has no login for the registry.
 *
 * @throws If it is missing, fails or times out. The error does not quote its output.
 */
function helperLogin(helper: string, registry: string, env: Session['io']['env']): object | null {
  const program = `docker-credential-${helper}`
  if (!/^[\w.-]+$/.test(helper)) throw new Error('the name of the credential helper is invalid')
  const { error, status, signal, stdout } = spawnSync(program, ['get'], {
    input: registry,
    encoding: 'utf8',
    timeout: helperTimeoutMs,
    env: { ...process.env, ...env },
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  if (status === null) throw error ?? new Error(`${program} ended with ${signal}`)
  if (status !== 0 && stdout.includes('credentials not found')) return null
  if (status !== 0) throw new Error(`${program} ended with ${status}`)
  const { Username, Secret } = parseJsonObject(stdout) ?? {}
  if (typeof Secret !== 'string') throw new Error(`${program} printed no credentials`)
  if (Username === '<token>') return { identitytoken: Secret }
  return { username: Username, password: Secret }
}
