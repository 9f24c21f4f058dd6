// A service's part in an unfinished release. Field names are stored.
import type { CatalogIndex, CatalogReader } from '#mesh/catalog/types.ts'
import { typedBody } from './catalog-object.ts'
import type { DeployState, Service, ServiceDeploy } from './docker.ts'
import { servicesInStack, serviceView, type ServiceView } from './service.ts'

/** A service whose turn in a release has come. */
export type DeployMember = ServiceView & { readonly body: { readonly Deploy: ServiceDeploy } }

export const isDeployMember = (service: ServiceView | undefined): service is DeployMember =>
  service?.body.Deploy !== undefined

const deployIndex = (keyOf: (service: Service) => string | undefined): CatalogIndex => ({
  kind: 'service',
  keyOf: (object) => keyOf(typedBody('service', object)),
})

const servicesByDeploy = deployIndex(({ Deploy }) => Deploy?.ID)

/** Lists the services of the deploy with this id. */
export const membersOfDeploy = (catalog: CatalogReader, id: string): DeployMember[] =>
  catalog.lookup(servicesByDeploy, id).map(serviceView).filter(isDeployMember)

/** Lists the services of a stack that are a part of any of its releases. */
export const membersInStack = (catalog: CatalogReader, stack: string): DeployMember[] =>
  servicesInStack(catalog, stack).filter(isDeployMember)

const failureStates: readonly DeployState[] = ['failing', 'failed', 'paused']

/** Whether the service's own update or run has failed. */
export const hasFailedDeploy = (deploy: Pick<ServiceDeploy, 'State'> | undefined): boolean =>
  deploy !== undefined && failureStates.includes(deploy.State)

/** Whether a service has yet to get its part in a deploy that goes back. */
export const awaitsReturn = ({ State }: Pick<ServiceDeploy, 'State'>): boolean =>
  State === 'updating' || State === 'completed' || State === 'overdue'

/** Whether the leader is about to decide whether the service's former version may start. */
export const isBeingChecked = (deploy: Pick<ServiceDeploy, 'State'> | undefined): boolean =>
  deploy?.State === 'failing' || deploy?.State === 'returning'

/** Whether the digest of a service's data has yet to be taken. */
export const lacksDigest = (deploy: ServiceDeploy): boolean =>
  holdsForDigest(deploy) || deploy.IsListing === true

/** Whether new tasks must wait for that digest, unless the former version still runs. */
export const holdsForDigest = ({ State, Data, Digest, IsListing }: ServiceDeploy): boolean =>
  State === 'updating' && Data !== undefined && Digest === undefined && !IsListing

const unsettledServices = deployIndex(({ Deploy }) => {
  if (Deploy === undefined) return undefined
  const mayWait = Deploy.State === 'updating' && Deploy.StartsAfter !== undefined
  const isUnsettled = mayWait || lacksDigest(Deploy) || isBeingChecked(Deploy)
  return isUnsettled ? 'unsettled' : undefined
})

/** Lists the services that wait for other services of their deploy, or for their homes. */
export const unsettledMembersOf = (catalog: CatalogReader): DeployMember[] =>
  catalog.lookup(unsettledServices, 'unsettled').map(serviceView).filter(isDeployMember)

const stoppingServices = deployIndex(({ Deploy }) => Deploy?.StopsBefore && Deploy.ID)

/** Lists the services of a deploy that stop before others. */
export const earlyStoppersOf = (catalog: CatalogReader, id: string): DeployMember[] =>
  catalog.lookup(stoppingServices, id).map(serviceView).filter(isDeployMember)

const comparedServices = deployIndex(({ Deploy }) => Deploy?.Comparison && 'compared')

/** Lists the services whose data the homes are to compare with a restore point. */
export const comparedMembersOf = (catalog: CatalogReader): DeployMember[] =>
  catalog.lookup(comparedServices, 'compared').map(serviceView).filter(isDeployMember)

/** Returns what a later release needs to tell whether a service's data has changed since its former version stopped. */
export const digestPartOf = ({
  Data,
  Digest,
  Compared,
}: ServiceDeploy): Pick<ServiceDeploy, 'Data' | 'Digest' | 'Compared'> =>
  Data && Compared && typeof Digest === 'string' ? { Data, Digest, Compared } : {}

/** Returns a service's part in its deploy after an automatic rollback, or nothing if that was no part of the deploy. */
export function afterRollback(deploy: ServiceDeploy | undefined): Pick<Service, 'Deploy'> {
  if (deploy === undefined) return {}
  const { ID, State } = deploy
  if (State === 'returning') return { Deploy: { ID, State: 'returned' } }
  return State === 'updating' || State === 'failing' ? { Deploy: { ID, State: 'failed' } } : {}
}
