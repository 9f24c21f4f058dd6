// Which pushed image a deploy uses. The whole cluster shares an image's name, so its newest push may be
// the build of another stack, such as staging. A deploy that builds nothing must not ship that code.
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { abbreviateImage, normalizeImage, taggedNameOf } from '#model/formats/image-reference.ts'
import { humanDuration } from '#model/formats/units.ts'
import { pushedImageNotice } from '#model/images/image.ts'
import { findListedImage } from '#model/images/report.ts'
import { isJob } from '#model/jobs/job.ts'
import type { ApiImage } from '#model/responses/images.ts'
import { buildRemedy } from '../schema/build.ts'
import { isWritten, positionOf } from '../schema/shape.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'
import type { Stack, StackService } from './stack.ts'

/** What a deploy knows when it chooses its images. */
interface PushedImageContext {
  /** The specs in the cluster, with at least those of the stack. */
  readonly deployed: readonly ServiceSpec[]
  readonly images: readonly ApiImage[]
  /** Whether the command has `--build`. */
  readonly builds: boolean
  /** Whether the command has an explicit `--resolve-image always`. */
  readonly takesNewest: boolean
  readonly nowMs: number
}

const imageOf = (spec: ServiceSpec): string => spec.TaskTemplate.ContainerSpec.Image

/** Returns a service's image as the files name it. */
const writtenImageOf = ({ written }: StackService): string => normalizeImage(written.image ?? '')

/** Finds the service whose `build` key makes the image of `service`, as `web` does for its worker. */
const findBuilder = ({ services }: Stack, service: StackService): StackService | undefined =>
  services.find((it) => it.written.build && writtenImageOf(it) === writtenImageOf(service))

/**
 * Returns, by service name, the deployed spec whose image the service keeps. A long-running service
 * keeps its own image. A job or a new service follows the long-running services with that image name.
 */
export function deployedBuildsOf(
  stack: Stack,
  { deployed, images, takesNewest }: PushedImageContext,
): ReadonlyMap<string, ServiceSpec> {
  const retained = new Map<string, ServiceSpec>()
  if (takesNewest) return retained

  // Jobs come last: after a failed migration or a rollback, a job has the withdrawn build. A
  // service that the files no longer define has missed the later builds, and comes before the jobs.
  const names = new Set(stack.services.map(({ spec }) => spec.Name))
  const rankOf = ({ Name, Mode }: ServiceSpec): number =>
    isJob(Mode) ? 2 : names.has(Name) ? 0 : 1
  // The older push wins: a failed migration holds back the site, but not every service.
  const pushedMsOf = (spec: ServiceSpec): number =>
    Date.parse(findListedImage(images, imageOf(spec))?.PushedAt ?? '')
  const pinned = deployed
    .filter(({ Labels }) => Labels?.[namespaceLabel] === stack.name)
    .filter((spec) => imageOf(spec).includes('@') && findListedImage(images, imageOf(spec)))
    .sort((left, right) => rankOf(left) - rankOf(right) || pushedMsOf(left) - pushedMsOf(right))

  for (const service of stack.services.filter((it) => findBuilder(stack, it))) {
    const candidates = pinned.filter((it) => taggedNameOf(imageOf(it)) === writtenImageOf(service))
    const own = candidates.find(({ Name }) => Name === service.spec.Name)
    const followsOthers = isJob(service.spec.Mode) && candidates.some((it) => rankOf(it) === 0)
    const source = own === undefined || followsOthers ? candidates[0] : own
    if (source !== undefined) retained.set(service.spec.Name, source)
  }
  return retained
}

/**
 * Reports where a service may get other code than the user expects. A message about a built image
 * is at its `build` key, so that it appears once for all services with that image.
 *
 * @param stack - With its images pinned.
 */
export function checkPushedImages(
  stack: Stack,
  context: PushedImageContext,
  diagnostics: Diagnostics,
): void {
  const { images, nowMs } = context
  const retained = deployedBuildsOf(stack, context)
  const describe = ({ Name, Digest, PushedAt }: ApiImage): string =>
    `${abbreviateImage(`${Name}@${Digest}`)}, pushed ${humanDuration(nowMs - Date.parse(PushedAt))} ago`

  for (const service of stack.services) {
    const image = imageOf(service.spec)
    const used = findListedImage(images, image)
    const builder = findBuilder(stack, service)
    if (builder === undefined) {
      if (used) diagnostics.warn(service.at, pushedImageNotice(image, used.PushedAt, nowMs))
      continue
    }
    if (context.builds) continue

    const at = positionOf(builder.written, 'build')
    const newest = findListedImage(images, writtenImageOf(service))
    if (used === undefined) {
      // A registry's image with the default name `STACK-SERVICE` would be a stranger's.
      if (isWritten(builder.written, 'image')) diagnostics.warn(at, `ignored: ${buildRemedy}`)
      else diagnostics.error(at, `the service has no image yet; ${buildRemedy}`)
    } else if (newest !== undefined && newest.Digest !== used.Digest) {
      diagnostics.warn(
        at,
        `the stack keeps ${abbreviateImage(image)}; --resolve-image always takes the newer ${describe(newest)}`,
      )
    } else if (!retained.has(service.spec.Name) && !context.takesNewest) {
      diagnostics.warn(
        at,
        `the stack has no build to keep, and takes ${describe(used)}; ${buildRemedy}`,
      )
    }
  }
}
