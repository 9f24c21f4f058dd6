// The rules for a name that changes its owner. A name means its owner's definition first, and otherwise the only
// definition in the cluster. So a missing definition breaks no route while another stack has the same name.
import type { CompiledEdge } from '../../edge/compile.ts'
import { fileOwner, type EdgeService, type RouteProtocol } from '../../edge/declarations.ts'
import { stateOf, type LinkedRouter } from '../../edge/link/linked-router.ts'
import { describeOwner, isSameOwner } from '../../edge/ownership.ts'
import { originOfStep, type StepOrigin } from '../../edge/resolve/middlewares.ts'
import { innerUserOf, type NameUser } from '../../edge/resolve/names.ts'
import { changeRisk, describeRoute, siteNameOf, type ChangeRisk } from '../risk.ts'
import { sitesOf } from './route-choice.ts'
import type { RouterChange } from './router-changes.ts'

/** A reference in a router, a chain or an error page. */
interface NameUse {
  readonly kind: keyof CompiledEdge['names']
  readonly user: NameUser
  readonly protocol: RouteProtocol
  readonly reference: string
  /** The provider of the chain in which it stands. */
  readonly provider?: string
}

/**
 * Finds the routes with a name that meant its owner's definition, and would mean another owner's. For example, the
 * stack `books` renames its middleware `auth`, but `books.test/admin` still names `auth`. That site would get
 * the password of the stack `demo`.
 */
export function findForeignNames(before: CompiledEdge, after: CompiledEdge): ChangeRisk[] {
  const active = after.routers.filter((linked) => stateOf(linked) === 'active')
  return active.flatMap((linked) =>
    namesUsedBy(linked, after).flatMap((use) => {
      const [former, definer] = [before, after].map((edge) => definerOf(use, edge))
      if (former === undefined || definer === undefined) return []
      const leavesOwner = isSameOwner(former, use.user.service) && !isSameOwner(definer, former)
      return leavesOwner ? risksOfForeignName(linked, use, definer) : []
    }),
  )
}

const definerOf = (
  { kind, user, protocol, reference, provider }: NameUse,
  { names }: CompiledEdge,
): EdgeService | undefined => names[kind].find(user, protocol, reference, provider)?.[0].service

/** Lists the references of a router, and the references in the middlewares that it uses. */
function namesUsedBy({ service, router }: LinkedRouter, { names }: CompiledEdge): NameUse[] {
  const { protocol, backend, middlewares } = router.declared ?? router
  const inRouter = { protocol, user: { service, seesContainers: service.container !== undefined } }
  const uses: NameUse[] = [{ ...inRouter, kind: 'backend', reference: backend }]
  for (const reference of middlewares) uses.push({ ...inRouter, kind: 'middleware', reference })

  // The loop also visits the references that it adds. It reads each definition once, because chains may form a cycle.
  const visited = new Set<object>()
  for (const use of uses) {
    if (use.kind !== 'middleware') continue
    const found = names.middleware.find(use.user, protocol, use.reference, use.provider)?.[0]
    if (found === undefined || visited.has(found)) continue
    visited.add(found)

    const { definition, provider } = found.declaration
    const inner = { protocol, user: innerUserOf(use.user, found.service) }
    for (const reference of definition.kind === 'chain' ? definition.references : []) {
      uses.push({ ...inner, kind: 'middleware', reference, provider })
    }
    for (const step of definition.kind === 'steps' ? definition.steps : []) {
      if (step.kind === 'error-page') {
        uses.push({ ...inner, kind: 'backend', reference: step.upstream })
      }
    }
  }
  return uses
}

function risksOfForeignName(
  linked: LinkedRouter,
  { kind, user, reference }: NameUse,
  definer: EdgeService,
): ChangeRisk[] {
  return sitesOf(linked).map(({ term }) => {
    const site = siteNameOf(linked, term)
    const text = `${site} would use the ${kind} ${reference} of ${describeOwner(definer)}, because ${describeOwner(user.service)} still names ${reference} and its own definition is gone`
    return changeRisk('route', site, [linked.service, definer], text)
  })
}

/**
 * Warns of a router that names another stack's guard in place of its own. That may be meant. But `books.test/admin` may
 * also name `staff` before its own `auth` is renamed, and then gets the `staff` of the stack `demo`.
 */
export function findBorrowedGuards({ former, successors }: RouterChange): string[] {
  const isOwn = ({ definer }: StepOrigin): boolean => isSameOwner(definer, former.service)
  const had = guardOriginsOf(former)
  const isNewlyBorrowed = (origin: StepOrigin): boolean =>
    !isOwn(origin) && origin.definer !== fileOwner && had.every(({ name }) => name !== origin.name)

  return successors.flatMap((next) => {
    const has = guardOriginsOf(next)
    if (has.filter(isOwn).length >= had.filter(isOwn).length) return []
    return has
      .filter(isNewlyBorrowed)
      .map(
        ({ name, definer }) =>
          `${describeRoute(next)} uses the middleware ${name} of ${describeOwner(definer)} in place of its own guard`,
      )
  })
}

const guardOriginsOf = ({ guardSteps }: LinkedRouter): StepOrigin[] =>
  guardSteps.flatMap((step) => originOfStep(step) ?? [])
