// The rules for the risks `guard` and `login`: requests would no longer pass a guard that they pass now.
import { parseHttpUrl } from '../../edge/http-url.ts'
import type { LinkedRouter } from '../../edge/link/linked-router.ts'
import { describeOwner, isSameOwner } from '../../edge/ownership.ts'
import { subrequestOf } from '../../edge/resolve/middlewares.ts'
import { jsonEqual } from '../../json-equal.ts'
import { joinsExemptClients, leavesGuardedClients, lostGuardsOf } from './allow-list-edits.ts'
import { keepsCheck } from '../guard-strength.ts'
import { changeRisk, siteNameOf, type ChangeRisk } from '../risk.ts'
import {
  coversPaths,
  coversSite,
  guardsOfSite,
  hasOwnGuard,
  isForMoreHosts,
  reachesTask,
  shareTasks,
  sitesOf,
  type RoutedSite,
} from './route-choice.ts'
import type { ServedDiff } from './route-diff.ts'
import type { RouterChange } from './router-changes.ts'
import { describeGuards, type AccessGuard } from '../way.ts'

/** Some requests, with the guards that their new route lacks. */
interface GuardLoss extends ServedDiff {
  readonly lost: readonly AccessGuard[]
}

/**
 * Finds the guards that some requests no longer pass on their way to a task.
 *
 * @param openRouters - The routers after the change that `mesh.ignore-bypass` names.
 */
export function findRemovedGuard(
  diff: ServedDiff,
  openRouters: ReadonlySet<LinkedRouter>,
): ChangeRisk[] {
  const { from, to } = diff
  const lost = reachesTask(to, diff) ? lostGuardsOf(formerSiteOf(diff), to) : []
  if (lost.length === 0 || isExemption(diff, openRouters)) return []

  const loss = { ...diff, lost }
  if (coversSite(to, from)) return risksOfReplacedRoute(loss)
  if (wasBehind(diff)) return risksOfUncoveredRoute(loss)
  return shareTasks(from, to) ? risksOfPartToSameTasks(loss) : risksOfPartToOtherTasks(loss)
}

/** Whether the new route of some requests has already matched them before the change. */
const wasBehind = ({ from, to }: ServedDiff): boolean =>
  from.matches.some(
    ({ route, term }) =>
      route.linked.service.id === to.linked.service.id && jsonEqual(term, to.term),
  )

/** Whether the former site of some requests keeps a guarded route, which is only outranked. */
const staysGuarded = ({ from, to }: ServedDiff): boolean =>
  to.matches.some(
    ({ route, term }) =>
      route.isGuarded && route.linked !== to.linked && jsonEqual(term, from.term),
  )

/**
 * Returns the former site with only the guards that have kept clients from the new route.
 * `ClientIP(10.0.0.0/8)` in the rule for `a.test/admin` refuses no one: other clients fall through
 * to the next route. If that route now gets all requests, no client gains access.
 */
function formerSiteOf(diff: ServedDiff): RoutedSite {
  const { from } = diff
  return wasBehind(diff) ? { ...from, term: { ...from.term, conditions: [] } } : from
}

/**
 * Whether an owner opens a part of its own guarded site on purpose, such as `a.test/hook` with
 * `mesh.ignore-bypass=hook`. The label does not allow the loss of the site's guard itself.
 */
function isExemption(diff: ServedDiff, openRouters: ReadonlySet<LinkedRouter>): boolean {
  const { from, to } = diff
  if (!isSameOwner(from.linked.service, to.linked.service)) return false
  if (!staysGuarded(diff)) return leavesGuardedClients(diff)
  return openRouters.has(to.linked) || joinsExemptClients(diff)
}

/**
 * Judges a site that gets another route as a whole. For example, the guarded router of `a.test/admin`
 * is removed, and the open router of `a.test` gets its requests.
 */
function risksOfReplacedRoute(loss: GuardLoss): ChangeRisk[] {
  const { from, lost } = loss
  if (fallsToCatchAll(loss) || isMaintenancePage(loss)) return []
  return risksOfLostGuards(loss, siteNameOf(from.linked, from.term), lost)
}

/** Whether a removed site, such as `a.test/admin`, falls to a page that was there for all unknown hosts. */
const fallsToCatchAll = (diff: ServedDiff): boolean =>
  wasBehind(diff) && isForMoreHosts(diff.to, diff.from) && !shareTasks(diff.from, diff.to)

/**
 * Whether a route for all hosts answers in place of a narrower site, such as `a.test/admin`. The site
 * keeps its guarded route, and its tasks get no request, so nothing opens.
 */
function isMaintenancePage(diff: ServedDiff): boolean {
  const { from, to } = diff
  const isWider = to.term.host === null && !coversSite(from, to)
  return isWider && staysGuarded(diff) && !shareTasks(from, to)
}

/**
 * Judges a lower route that a guarded route no longer covers. For example, a guard for `/admin` of
 * all hosts is removed, and the open router of `a.test` gets `a.test/admin`.
 */
function risksOfUncoveredRoute(loss: GuardLoss): ChangeRisk[] {
  const { from, to } = loss
  // A path to other tasks that only gets a higher priority counts as a new path.
  const isOpenPath = staysGuarded(loss) && !coversPaths(to, from) && !shareTasks(from, to)
  return isOpenPath ? [] : risksOfPart(loss)
}

/**
 * Judges a new route for a part of a site that leads to the site's tasks. For example, `a.test/api` has
 * an allow list in place of the password of `a.test`. A route without any guard is left to
 * `findNewBypasses`, because the owner of the tasks may allow it with `mesh.ignore-bypass`.
 */
const risksOfPartToSameTasks = (loss: GuardLoss): ChangeRisk[] =>
  guardsOfSite(loss.to).length > 0 ? risksOfPart(loss) : []

/**
 * Judges a new route for a part of a site that leads to other tasks. Another stack's `a.test/api` under
 * `a.test` only gets the warning of `findOpenPath`. But a route that takes `a.test` by name from the
 * guarded `*.test` opens a whole host.
 */
function risksOfPartToOtherTasks(loss: GuardLoss): ChangeRisk[] {
  const { from, to } = loss
  const isNewHost = from.matches.every(({ term }) => term.host === null)
  const takesHost = coversPaths(to, from) && !isNewHost
  const isOwnDecision = hasOwnGuard(to, from) || isSameOwner(from.linked.service, to.linked.service)
  return takesHost && !isOwnDecision ? risksOfPart(loss) : []
}

/** Words the lost guards of a part of a site, under the name of that part. */
const risksOfPart = (loss: GuardLoss): ChangeRisk[] =>
  risksOfLostGuards(loss, siteNameOf(loss.to.linked, loss.requests), loss.lost)

/**
 * Finds the guards that a router loses, whether or not it gets requests now. If `a.test/admin` lost its
 * password while another stack's router outranks it, it would open when that stack goes.
 */
export function findDroppedGuards({ former, successors }: RouterChange): ChangeRisk[] {
  const isNamesake = ({ service, router }: LinkedRouter): boolean =>
    service.id === former.service.id && router.name === former.router.name
  const next = successors.find(isNamesake) ?? successors[0]
  if (next?.target.kind !== 'forward' || next.onlyRedirects) return []

  return sitesOf(former).flatMap((from) => {
    const to = { ...from, linked: next }
    const lost = lostGuardsOf(from, to)
    return risksOfLostGuards({ from, to }, siteNameOf(former, from.term), lost)
  })
}

const isLogin = ({ check }: AccessGuard): boolean => check.kind === 'forward-auth'

/** Words the lost guards of a site. A login that another login replaces is a risk of its own kind. */
function risksOfLostGuards(
  { from, to }: Record<'from' | 'to', RoutedSite>,
  site: string,
  lost: readonly AccessGuard[],
): ChangeRisk[] {
  const owners = [from.linked.service, to.linked.service]
  const subject = `${site} of ${describeOwner(from.linked.service)}`
  const added = guardsOfSite(to).filter(
    (guard) => !guardsOfSite(from).some(({ check }) => keepsCheck(guard.check, check)),
  )
  const newLogin = added.find(isLogin)?.check
  const risks: ChangeRisk[] = []

  const removed = newLogin ? lost.filter((guard) => !isLogin(guard)) : lost
  if (removed.length > 0) {
    const rest = added.length > 0 ? `; the new ${describeGuards(added)} admits other clients` : ''
    const text = `the change removes the ${describeGuards(removed)} from ${subject}${rest}`
    risks.push(changeRisk('guard', site, owners, text))
  }

  if (newLogin?.kind === 'forward-auth' && lost.some(isLogin)) {
    const server = subrequestOf(newLogin)?.server
    const place = server
      ? describeOwner(server)
      : `${parseHttpUrl(newLogin.url)?.host}, outside the cluster`
    const text = `the change sends the login requests for ${subject} to another address, at ${place}`
    risks.push(changeRisk('login', site, server ? [...owners, server] : owners, text))
  }
  return risks
}
