// What belongs to a releaser. Only the stored label of an object names its stack. The prefix of a name
// does not: `shop_admin_web` may be the service `web` of the stack `shop_admin`.
import type { CatalogReader, ObjectRef } from '#mesh/catalog/types.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { getBody } from '#model/catalog-object.ts'
import { acmeSecretsOf } from '#model/edge/acme-settings.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import {
  isImmutableImage,
  repositoryOf,
  validateImageReference,
} from '#model/formats/image-reference.ts'
import { findNodeControl } from '#model/host-access.ts'
import { releasedSpecsFollowing } from '#model/images/released-images.ts'
import { jsonEqual } from '#model/json-equal.ts'
import {
  dataById,
  versionsOf,
  type DataKind,
  type DataSpec,
  type DataView,
} from '#model/secrets/data-object.ts'
import { previousSpecOf, servicesOf, type ServiceView } from '#model/service.ts'
import { servicesRollingBackTo, servicesUsing } from '#model/secret-users.ts'
import { forbidden, type ApiError } from './api-error.ts'
import type { Caller } from './deps.ts'

type Labelled = Pick<ServiceSpec, 'Labels'>

/** The objects that a releaser may see and change, in one state of the catalog. */
export class ReleaserScope {
  readonly #catalog: CatalogReader
  readonly stacks: readonly string[]
  /** The services of the releaser's stacks. */
  readonly services: readonly ServiceView[]

  constructor(catalog: CatalogReader, stacks: readonly string[]) {
    this.#catalog = catalog
    this.stacks = stacks
    this.services = servicesOf(catalog).filter(({ body }) => this.owns(body.Spec))
  }

  /** Whether the stored spec of a service, network, secret or config is part of the releaser's stacks. */
  owns(spec: Labelled | undefined): boolean {
    const stack = spec?.Labels?.[namespaceLabel]
    return stack !== undefined && this.stacks.includes(stack)
  }

  /** Whether the releaser may choose what a service runs. */
  mayRelease(spec: ServiceSpec): boolean {
    return this.owns(spec) && findNodeControl(spec) === null
  }

  /** Whether the releaser may read an object: it is own, or an own service uses it. */
  sees({ kind, id }: ObjectRef): boolean {
    const catalog = this.#catalog
    switch (kind) {
      case 'service':
        return this.owns(getBody(catalog, 'service', id)?.Spec)
      case 'task':
        return this.sees({ kind: 'service', id: getBody(catalog, 'task', id)?.ServiceID ?? '' })
      case 'network': {
        const spec = getBody(catalog, 'network', id)?.Spec
        const attachments = this.services.flatMap(({ template }) => template.networks)
        return this.owns(spec) || attachments.some((it) => [id, spec?.Name].includes(it.Target))
      }
      case 'secret':
      case 'config': {
        const version = dataById(catalog, kind, id)
        const users = version ? servicesUsing(catalog, versionsOf(catalog, version)) : []
        return this.owns(version?.body.Spec) || users.some(({ body }) => this.owns(body.Spec))
      }
      default:
        return false
    }
  }

  /** Whether an image reference names the repository of an own service. */
  seesImage(reference: string): boolean {
    if (validateImageReference(reference) !== null) return false
    return this.services.some(({ body }) => runsRepositoryOf(body.Spec, reference))
  }

  /**
   * Checks that a secret or config is own, and that `spec` differs from it at most in its content. Call
   * it before the content is compared, because the answer of even a dry run confirms a guessed value.
   *
   * @param current - Undefined if no object has the name.
   * @throws ApiError 403 otherwise, which is the same for a missing object and another stack's object.
   */
  checkDataSpec(kind: DataKind, current: DataView | undefined, spec: DataSpec): void {
    const stored = current?.body.Spec
    if (stored === undefined || !this.owns(stored)) {
      const why = `it may change only the existing ${kind}s of ${this.stacks.join(', ')}`
      throw releaserRefusal(`create or change the ${kind} ${spec.Name}`, why)
    }

    const field = (['Labels', 'Templating'] as const).find(
      (it) => !jsonEqual(stored[it] ?? {}, spec[it] ?? {}),
    )
    if (field !== undefined) {
      throw releaserRefusal(
        `change ${field} of the ${kind} ${stored.Name}`,
        'it may change only the content',
      )
    }
  }

  /**
   * Checks that new content of an own secret or config would reach only services that the releaser
   * may release.
   *
   * @throws ApiError 403 otherwise.
   */
  checkRotation(current: DataView): void {
    const catalog = this.#catalog
    const { kind, name } = current
    const versions = versionsOf(catalog, current)
    const users = [...servicesUsing(catalog, versions), ...servicesRollingBackTo(catalog, versions)]
    const clusterSecrets = [
      ...acmeSecretsOf(storedEdgeSettings(catalog).Acme),
      ...backupTargetsOf(catalog).map(({ Secret }) => Secret),
    ]

    const why =
      kind === 'secret' && clusterSecrets.some((it) => it?.toLowerCase() === name.toLowerCase())
        ? 'a backup target, the DNS provider or the ACME account uses it'
        : this.#findOtherUser(users.map(({ body }) => body.Spec))
    if (why !== null) throw releaserRefusal(`change the content of the ${kind} ${name}`, why)
  }

  /**
   * Checks that a push under this name would reach only services that the releaser may release. The
   * repository must have a pushed tag already, so that no releaser can hide `postgres:17`.
   *
   * @throws ApiError 403 otherwise.
   */
  checkPush(name: string): void {
    const action = `push ${name}`
    const repository = repositoryOf(name)
    if (!this.seesImage(name)) {
      throw releaserRefusal(action, `no service of its stacks runs ${repository}`)
    }
    if (!this.#catalog.list('image-tag').some(({ id }) => repositoryOf(id) === repository)) {
      const why = `${repository} was never pushed to the cluster, so the push would hide a registry's image`
      throw releaserRefusal(action, why, 'ask an admin to deploy the stack once with --build')
    }

    const specs = servicesOf(this.#catalog).flatMap(specsReachedByPush)
    const why = this.#findOtherUser(specs.filter((spec) => runsRepositoryOf(spec, name)))
    if (why !== null) {
      const hint = 'give that service another image name, and ask an admin to deploy it once'
      throw releaserRefusal(action, why, hint)
    }

    if (!releasedSpecsFollowing(this.#catalog, name).every((spec) => this.mayRelease(spec))) {
      const reach = 'a rollback could give that tag to a service that it may not release'
      throw releaserRefusal(action, reach, 'push under another tag')
    }
  }

  /** Describes a user of an image, secret or config that the releaser may not release, or returns null. */
  #findOtherUser(users: readonly ServiceSpec[]): string | null {
    const other = users.find((spec) => !this.mayRelease(spec))
    if (other === undefined) return null
    if (!this.owns(other)) return 'a service of another stack uses it too'
    return `${other.Name} uses it, and controls its node with ${findNodeControl(other)}`
  }
}

const runsRepositoryOf = ({ TaskTemplate }: ServiceSpec, reference: string): boolean =>
  repositoryOf(TaskTemplate.ContainerSpec.Image) === repositoryOf(reference)

/** Returns a service's spec, and its previous spec if that has no digest, because a rollback would then run a new push. */
function specsReachedByPush({ body }: ServiceView): ServiceSpec[] {
  const previous = previousSpecOf(body)
  const followsTag = previous && !isImmutableImage(previous.TaskTemplate.ContainerSpec.Image)
  return followsTag ? [body.Spec, previous] : [body.Spec]
}

/**
 * Returns the scope of an authorised caller, or null if the caller is no releaser. A user that was
 * removed during its request gets an empty scope.
 */
export function releaserScopeOf(catalog: CatalogReader, caller: Caller): ReleaserScope | null {
  if (caller.kind !== 'user') return null
  const user = getBody(catalog, 'user', caller.id)
  if (user !== undefined && user.Role !== 'releaser') return null
  return new ReleaserScope(catalog, user?.Stacks ?? [])
}

/** Returns the test whether a caller may read a service, task, network, secret or config. */
export function visibleTo(catalog: CatalogReader, caller: Caller): (object: ObjectRef) => boolean {
  const scope = releaserScopeOf(catalog, caller)
  return (object) => scope === null || scope.sees(object)
}

/** Returns the 403 for a releaser. `action` completes the sentence "a releaser cannot …". */
export const releaserRefusal = (
  action: string,
  why: string,
  hint = 'ask an admin or a deployer to deploy this change once',
): ApiError => forbidden(`a releaser cannot ${action}`, why, hint)
