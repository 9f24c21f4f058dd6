import type { Option } from 'commander'
import { ClientError } from '../../api-client/client-error.ts'
import type { ImageDistribution } from '#model/responses/system.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { containerPath, withValue } from '../flags/flag-specs.ts'
import { booleanOptions, type FlagValues } from '../flags/flag-values.ts'
import type { Session } from '../session/session.ts'
import { registryLogin } from './registry-login.ts'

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
