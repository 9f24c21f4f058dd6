// The leader's steps that release addresses and keep virtual IPs in line with the specs.
import type { Service } from '#model/docker.ts'
import { serviceClaims, servingOf, type ServiceView } from '#model/service.ts'
import type { IsTaskLost, TaskView } from '#model/task.ts'
import type { Allocator } from './allocator.ts'

/** The state that these steps read and edit. The orchestrator's `ChangeSet` implements it. */
export interface AllocatorStore {
  readonly allocator: Allocator
  services(): ServiceView[]
  tasks(): TaskView[]
  tasksOf(serviceId: string): TaskView[]
  waitFor(serviceId: string, dependency: 'addresses'): void
  removeAddresses(task: TaskView): void
  replaceService(service: ServiceView, body: Service, claims: readonly string[]): ServiceView
}

/**
 * Releases the addresses of tasks that have terminated, or that were stopped on a lost node. Such a
 * node may never report their termination, and Swarm holds their addresses for 24 hours.
 */
export function releaseAddresses(store: AllocatorStore, isLost: IsTaskLost): void {
  for (const task of store.tasks()) {
    if (task.body.Addresses === undefined) continue
    const isAbandoned = !task.isRunnable && isLost(task)
    if (task.hasEnded || isAbandoned) store.removeAddresses(task)
  }
}

/**
 * Releases a virtual IP when the last task has left its network. It also allocates those that are
 * missing after an automatic rollback or a restore; the API allocates all others.
 */
export function reconcileVirtualIps(store: AllocatorStore): void {
  for (const service of store.services()) {
    const { template, body } = service
    const overlayIds = [...template.overlayIds, ...(service.stable?.template.overlayIds ?? [])]
    if (overlayIds.length === 0 && body.Endpoint.VirtualIPs === undefined) continue
    const after = store.allocator.withVirtualIps(body, (networkId) =>
      store.tasksOf(service.id).some((task) => hasAddressOn(task, networkId)),
    )
    if (after !== body) store.replaceService(service, after, serviceClaims(after))
    const held = after.Endpoint.VirtualIPs ?? []
    const isMissing = (id: string): boolean => !held.some(({ NetworkID }) => NetworkID === id)
    if (servingOf(service).body.Spec.EndpointSpec?.Mode !== 'dnsrr' && overlayIds.some(isMissing)) {
      store.waitFor(service.id, 'addresses')
    }
  }
}

/** Whether a task holds an address of the network. */
export const hasAddressOn = ({ body }: TaskView, networkId: string): boolean =>
  body.Addresses?.some(({ NetworkID }) => NetworkID === networkId) === true
