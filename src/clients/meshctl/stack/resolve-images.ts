// Pins the image of each service of a deploy to a digest.
import type { ServiceSpec } from '#model/docker.ts'
import { normalizeImage } from '#model/formats/image-reference.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { imageLabel } from '#model/service.ts'
import { checkPushedImages, deployedBuildsOf } from '../../compose/stack/pushed-images.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import { Diagnostics } from '../../compose/syntax/diagnostics.ts'
import type { FlagValues } from '../flags/flag-values.ts'
import { oneOf } from '../flags/value-parsers.ts'
import type { PinnedImage } from '../image/push.ts'
import { pinImage, withPinnedImage, type PinnedSpec } from '../rollout/image-pin.ts'
import type { Session } from '../session/session.ts'
import { orFail } from './stack-files.ts'

/**
 * Pins each image to its digest, and prints the warnings about pushed images. The digest comes from
 * this deploy's build, or else from the build that the stack runs, or else from a lookup.
 *
 * @param built - The images of `--build`, by name. Another push may have taken a name since.
 * @throws CommandError if a service has no `image` key and was never built.
 */
export async function resolveImages(
  session: Session,
  stack: Stack,
  deployed: readonly ApiService[],
  flags: FlagValues,
  built: ReadonlyMap<string, PinnedImage>,
): Promise<{ readonly stack: Stack; readonly registryAuths: ReadonlyMap<string, string | null> }> {
  const { client, io } = session
  const requested = flags.text('resolve-image')
  const when = oneOf('--resolve-image', requested ?? 'always', ['always', 'changed', 'never'])
  const context = {
    deployed: deployed.map(({ Spec }) => Spec),
    images: await client.call('GET /mesh/images'),
    builds: flags.isOn('build') === true,
    takesNewest: requested === 'always',
    nowMs: io.nowMs(),
  }
  const deployedBuilds = deployedBuildsOf(stack, context)

  const lookups = new Map<string, Promise<PinnedSpec>>()
  const registryAuths = new Map<string, string | null>()
  const resolve = async (spec: ServiceSpec): Promise<ServiceSpec> => {
    const Image = normalizeImage(spec.TaskTemplate.ContainerSpec.Image)
    const bare = { Name: spec.Name, TaskTemplate: { ContainerSpec: { Image } } }
    const own = built.get(Image)
    if (own !== undefined) {
      return withImageOf(withPinnedImage(bare, own.reference, [own.platform]), spec)
    }
    const retained = deployedBuilds.get(spec.Name)
    if (retained !== undefined) return withImageOf(retained, spec)

    const current = context.deployed.find(({ Name }) => Name === spec.Name)
    const isUnchanged = current?.Labels?.[imageLabel] === spec.Labels?.[imageLabel]
    const queriesRegistry = when === 'always' || (when === 'changed' && !isUnchanged)
    const pinned = await lookups.getOrInsertComputed(`${queriesRegistry} ${Image}`, () =>
      pinImage(session, bare, flags, queriesRegistry),
    )
    registryAuths.set(spec.Name, pinned.registryAuth)

    // Without a new digest, a service keeps the image that it runs under the same name.
    const wasResolved = pinned.spec.TaskTemplate.ContainerSpec.Image !== Image
    const running = current?.TaskTemplate.ContainerSpec.Image ?? ''
    const isSameName = [running, running.split('@')[0] ?? ''].map(normalizeImage).includes(Image)
    const keepsImage = current !== undefined && isSameName && !wasResolved
    return withImageOf(keepsImage ? current : pinned.spec, spec)
  }

  const services = await Promise.all(
    stack.services.map(async (service) => ({ ...service, spec: await resolve(service.spec) })),
  )
  const resolved = { ...stack, services }

  const diagnostics = new Diagnostics()
  checkPushedImages(resolved, context, diagnostics)
  return { stack: orFail(io, diagnostics, resolved), registryAuths }
}

/**
 * Returns `spec` with the image of the first argument, and with that image's platforms unless the
 * file names a platform.
 */
function withImageOf({ TaskTemplate: source }: ServiceSpec, spec: ServiceSpec): ServiceSpec {
  const task = spec.TaskTemplate
  const { Image } = source.ContainerSpec
  const Platforms = Image.includes('@') ? source.Placement?.Platforms : undefined
  const Placement = { ...(Platforms && { Platforms }), ...task.Placement }
  return {
    ...spec,
    TaskTemplate: { ...task, Placement, ContainerSpec: { ...task.ContainerSpec, Image } },
  }
}
