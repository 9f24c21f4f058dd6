import { spawnSync } from 'node:child_process'
import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import type { Option } from 'commander'
import { parseJsonObject } from '#mesh/base/json.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { ClientError } from '../../api-client/client-error.ts'
import type { ImageDistribution } from '#model/responses/system.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { dockerHub, hostOfImage } from '#model/formats/registry-auth.ts'
import { containerPath, withValue } from '../flags/flag-specs.ts'
import { booleanOptions, type FlagValues } from '../flags/flag-values.ts'
import type { Session } from '../session/session.ts'

/** The flags of `service create` and `service update` that control image resolution. */
export const imageOptions: readonly Option[] = [
  ...booleanOptions(
    '--with-registry-auth',
    'Pass your registry credentials to the nodes that pull the image',
  ),
  ...booleanOptions(
    '--no-resolve-image',
    'Skip looking up the image digest and platforms in the registry',
  ),
]

/**
 * The `X-Registry-Auth` value that clears a service's stored credentials. Docker's CLI sends it for
 * a registry that it is not logged in to.
 */
const emptyLogin = btoa('{}')

/** A spec and its registry credentials, ready to submit. */
export interface PinnedSpec {
  readonly spec: ServiceSpec
  /**
   * The value of the `X-Registry-Auth` header. Null sends none, so that the stored credentials
   * stay.
   */
  readonly registryAuth: string | null
}

/**
 * Adds the digest to the spec's image, as Docker's CLI does, so that every node runs the same
 * image. If the registry cannot be queried, it keeps the name.
 */
export async function pinImage(
  session: Session,
  spec: ServiceSpec,
  flags: FlagValues,
  queriesRegistry = flags.isOn('no-resolve-image') !== true,
): Promise<PinnedSpec> {
  const sendsAuth = flags.isOn('with-registry-auth') === true
  const { Image } = spec.TaskTemplate.ContainerSpec
  const found = sendsAuth || queriesRegistry ? registryLogin(Image, session.io) : null
  const login = found ?? null
  const registryAuth = sendsAuth && found !== undefined ? (login ?? emptyLogin) : null
  if (!queriesRegistry || Image.includes('@')) return { spec, registryAuth }

  try {
    const found = session.client.call('GET /distribution/{*}/json', Image, { registryAuth: login })
    const { Descriptor, Platforms } = await found
    return { spec: withPinnedImage(spec, `${Image}@${Descriptor.digest}`, Platforms), registryAuth }
  } catch (error) {
    if (!(error instanceof ClientError) || error.fault.kind !== 'refused') throw error
    // `api/no-registry` is expected for the built-in image and on a node without an engine.
    if (error.fault.code !== 'api/no-registry') {
      session.io.err(
        `image ${Image} could not be accessed on a registry to record its digest; ` +
          'each node will pull it by name, so nodes may run different versions\n',
      )
    }
    return { spec, registryAuth }
  }
}

/** Sets the image, and restricts the placement to its platforms. */
export function withPinnedImage(
  spec: ServiceSpec,
  Image: string,
  platforms: ImageDistribution['Platforms'],
): ServiceSpec {
  const Platforms = (platforms ?? []).map(({ architecture = '', os = '' }) => ({
    Architecture: architecture,
    OS: os,
  }))
  const pinned = withValue(spec, containerPath('Image'), Image)
  if (Platforms.length === 0) return pinned
  return withValue(pinned, ['TaskTemplate', 'Placement', 'Platforms'], Platforms)
}

interface DockerConfig {
  readonly auths?: Readonly<
    Record<string, { readonly auth?: string; readonly identitytoken?: string }>
  >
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
    const config = readConfig(io.env['DOCKER_CONFIG'] ?? join(io.env['HOME'] ?? '', '.docker'))
    const helper = config.credHelpers?.[registry] ?? config.credsStore
    login = helper ? helperLogin(helper, registry, io.env) : storedLogin(config, registry)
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

/** Returns the key under which `docker login` saves the credentials for an image's registry. */
export function registryOf(image: string): string {
  const host = hostOfImage(image)
  return host === dockerHub ? dockerHubKey : host
}

/**
 * Reads Docker's `config.json` in `directory`. A missing file counts as empty.
 *
 * @throws If the file exists and cannot be read. The error does not quote its text.
 */
function readConfig(directory: string): DockerConfig {
  const path = join(directory, 'config.json')
  if (statSync(path, { throwIfNoEntry: false }) === undefined) return {}
  const config = parseJsonObject(readFileSync(path, 'utf8'))
  if (config === null) throw new Error(`${path} is not a JSON object`)
  return config
}

function storedLogin({ auths = {} }: DockerConfig, registry: string): object | null {
  const entry = auths[registry] ?? auths[`https://${registry}`]
  if (entry?.identitytoken) return { identitytoken: entry.identitytoken }
  if (!entry?.auth) return null
  const [username = '', ...rest] = Buffer.from(entry.auth, 'base64').toString('utf8').split(':')
  return { username, password: rest.join(':') }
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
