// Confines a releaser's write to the free fields of a service; see `model/cluster/free-fields.ts`.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { typedBody } from '#model/catalog-object.ts'
import { listOf } from '#model/formats/words.ts'
import type { Service, ServiceSpec } from '#model/docker.ts'
import { repositoryOf } from '#model/formats/image-reference.ts'
import { changedFixedFields, withFreeFields } from '#model/cluster/free-fields.ts'
import { findNodeControl } from '#model/host-access.ts'
import { findPushedImage } from '#model/images/image.ts'
import { isJob } from '#model/jobs/job.ts'
import { rollbackSpecOf } from '#model/service.ts'
import { asAuthored, isWriteBack } from '#model/write-back.ts'
import { releaserRefusal, type ReleaserScope } from '../server/releaser-scope.ts'
import { listObjects, type Stored } from '../server/lookup.ts'
import { viewOfDraft, withDefaultMode, type ServiceDraft } from './service-draft.ts'
import { attachmentsOf } from './service-networks.ts'
import type { SubmittedSpec } from './service-schema.ts'

/**
 * Returns the spec to store for a releaser's update: the stored spec with the submitted free fields.
 *
 * @throws ApiError 403 that names the fixed fields which differ, without their values.
 */
export function confineSpec(
  catalog: CatalogReader,
  scope: ReleaserScope,
  stored: ServiceSpec,
  submitted: SubmittedSpec,
): ServiceSpec {
  // A client names a network by its id or its name. A hidden network must look like a missing network.
  const networks = listObjects(catalog, 'network').filter((network) => scope.sees(network))
  const comparable = (spec: SubmittedSpec): ServiceSpec => {
    const Networks = attachmentsOf(spec).map((it) => ({
      ...it,
      Target: networks.find(({ id }) => id === it.Target)?.body.Spec.Name ?? it.Target,
    }))
    const TaskTemplate = { ...spec.TaskTemplate, Networks }
    return withDefaultMode({ ...spec, Name: spec.Name ?? stored.Name, TaskTemplate })
  }

  const wanted = comparable(submitted)
  checkFixedFields(comparable(stored), wanted)
  checkDigest(catalog, scope, stored, wanted)
  checkGracePeriod(stored, wanted)

  const copy = withFreeFields(stored, wanted)
  return isWriteBack(wanted) ? copy : asAuthored(copy)
}

/**
 * Checks that neither a releaser's write nor its rollback changes a fixed field. Otherwise a releaser
 * could undo a deployer's change, by a rollback or by an update that fails on purpose.
 *
 * @throws ApiError 403 that names the fields.
 */
export function checkReleaserDraft(old: Stored<Service>, draft: ServiceDraft): void {
  const stored = old.body.Spec
  const next = viewOfDraft(old.id, draft).body
  checkFixedFields(stored, next.Spec)

  // A job is never rolled back automatically, and nothing is written for a service that controls its node.
  if (isJob(stored.Mode) || findNodeControl(stored) !== null) return
  const fields = changedFixedFields(stored, rollbackSpecOf(next) ?? stored)
  if (fields.length === 0) return
  throw releaserRefusal(
    `update service ${stored.Name} now`,
    `a deployer's update has not succeeded yet, so a failure would undo its change of ${listOf(fields)}`,
    'wait for that update, or ask an admin or a deployer to deploy a working version',
  )
}

function checkFixedFields(stored: ServiceSpec, wanted: ServiceSpec): void {
  const fields = changedFixedFields(stored, wanted)
  if (fields.length === 0) return

  const control = findNodeControl(stored)
  throw releaserRefusal(
    `change ${listOf(fields)} of service ${stored.Name}`,
    control === null
      ? "it may change only what runs inside a service, such as the image's tag and the environment"
      : `the service controls its node with ${control}`,
  )
}

/** The longest grace period that a releaser may set. Without a bound, its tasks would outlive every later deploy. */
const maxGraceNs = 3600e9

const graceNsOf = ({ TaskTemplate }: ServiceSpec): number =>
  TaskTemplate.ContainerSpec.StopGracePeriod ?? 0

function checkGracePeriod(stored: ServiceSpec, wanted: ServiceSpec): void {
  if (graceNsOf(wanted) <= Math.max(maxGraceNs, graceNsOf(stored))) return
  throw releaserRefusal(
    `raise StopGracePeriod of service ${stored.Name} above an hour`,
    'its tasks could run for that long after they were replaced',
  )
}

/** Refuses the digest of another stack's pushed image. Nodes find a pushed image by its digest, under any name. */
function checkDigest(
  catalog: CatalogReader,
  scope: ReleaserScope,
  stored: ServiceSpec,
  wanted: ServiceSpec,
): void {
  const { Image } = wanted.TaskTemplate.ContainerSpec
  const pushed = findPushedImage(catalog, Image)
  if (pushed === undefined || Image === stored.TaskTemplate.ContainerSpec.Image) return

  const tags = catalog.list('image-tag').map((tag) => typedBody('image-tag', tag))
  const pushes = [pushed, ...tags.filter(({ Digest }) => Digest === pushed.Digest)]
  if (pushes.some(({ Name }) => scope.seesImage(Name))) return
  throw releaserRefusal(
    `change Image of service ${stored.Name}`,
    `that digest was not pushed as ${repositoryOf(Image)}`,
    'push the image under that name',
  )
}
