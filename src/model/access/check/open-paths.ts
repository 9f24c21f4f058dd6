// The warning about an open path under another owner's guarded site. Such a path leads to other tasks, and is
// often meant to be open, as a common `/robots.txt` is. So it is no risk.
import { byPrecedence } from '../../edge/order/precedence.ts'
import { describeOwner, isSameOwner } from '../../edge/ownership.ts'
import { missingIn } from '../guard-strength.ts'
import { describeRoute, siteNameOf } from '../risk.ts'
import {
  coversPaths,
  guardsOfSite,
  hasOwnGuard,
  reachesTask,
  shareTasks,
  type RouteChoice,
  type RoutedSite,
} from './route-choice.ts'
import type { ServedDiff } from './route-diff.ts'
import { describeGuards } from '../way.ts'

/**
 * Warns of a path that newly lacks the guards of the site around it. Either a stack adds `a.test/api` under
 * the password of `a.test`, or `a.test` gets its password while that path exists.
 */
export function findOpenPath(diff: ServedDiff): string[] {
  const { requests, from, to } = diff
  const site = findGuardedSiteAround(to, diff)
  if (site === undefined || findGuardedSiteAround(from, diff) !== undefined) return []

  const path = siteNameOf(to.linked, requests)
  const guards = describeGuards(missingIn(guardsOfSite(to), guardsOfSite(site)))
  return [
    `${describeOwner(to.linked.service)} serves ${path} without the ${guards} of ${describeRoute(site.linked)}`,
  ]
}

/** Finds the site of another owner that would guard some requests if the route of `path` did not take them. */
function findGuardedSiteAround(path: RouteChoice, diff: ServedDiff): RoutedSite | undefined {
  const [site] = path.matches
    .filter(({ route }) => route.inputs.includes(diff.input))
    .map(({ route, term }) => ({ linked: route.linked, term }))
    .filter((it) => !coversPaths(path, it))
    .sort((left, right) => byPrecedence(left.linked, right.linked))
  if (site === undefined || isSameOwner(site.linked.service, path.linked.service)) return undefined

  const isCatchAll = site.term.host === null && path.term.host !== null
  const reachesOtherTasks = reachesTask(path, diff) && !shareTasks(path, site)
  const lacksGuard =
    missingIn(guardsOfSite(path), guardsOfSite(site)).length > 0 && !hasOwnGuard(path, site)
  return reachesOtherTasks && lacksGuard && !isCatchAll ? site : undefined
}
