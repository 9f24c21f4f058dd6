// The transactions of the API's handlers for releases, for fixtures that have no server.
import type { ReleaseWrite } from '#api/releases/access.ts'
import { joinRelease, writeDeploy } from '#api/releases/deploy.ts'
import { writeRollback } from '#api/releases/rollback.ts'
import { drawTicket } from '#model/cluster/stack-ticket.ts'
import { releasesOf } from '#model/releases/release.ts'
import {
  findRestorePointFor,
  findRollbackTarget,
  type RollbackChoice,
} from '#model/releases/rollback-target.ts'
import type { DeployRequest, RequestedService } from '#model/responses/releases.ts'
import { checkReleasedSpec, type HandlerState } from './api-writes.ts'

const caller = { kind: 'local' } as const

/** A service of a deploy's files. Without `Spec`, it stays as it is. */
export type WrittenService = Pick<RequestedService, 'Name'> & Partial<RequestedService>

/** Returns the transactions of `POST /mesh/releases/{stack}`. */
export function deployStack(
  { view, nowMs, random }: HandlerState,
  stack: string,
  services: readonly WrittenService[],
  options: Partial<Omit<DeployRequest, 'Services'>> = {},
): ReleaseWrite {
  const request = { view, nowMs, random, caller, stack }
  const ticket = drawTicket(view.catalog, stack, nowMs)
  const body = { ...ticket, Digest: String(view.catalog.index), Pruned: [], Staged: [], ...options }
  const joined = joinRelease(request, body)
  if (joined !== null) return joined

  const Services = services.map(({ Spec, ...service }) => ({
    Dependencies: [],
    SpecVersion: 0,
    ...service,
    ...(Spec && { Spec: checkReleasedSpec(request, Spec) }),
  }))
  return writeDeploy(request, { ...body, Services })
}

/** Returns the transactions of `POST /mesh/releases/{stack}/rollback`, for a plan that was made just now. */
export function rollBackStack(
  { view, nowMs, random }: HandlerState,
  stack: string,
  choice: RollbackChoice = {},
): ReleaseWrite {
  const { catalog } = view
  const target = findRollbackTarget(catalog, stack, choice)
  const RestorePoint =
    target.kind === 'found' ? findRestorePointFor(catalog, target)?.Id : undefined
  const Newest = releasesOf(catalog, stack)[0]?.Number ?? 0
  return writeRollback({ view, nowMs, random, caller, stack }, { ...choice, Newest, RestorePoint })
}
