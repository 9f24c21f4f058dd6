// The order in which routes are tried. It follows from the labels alone.
import type { RouterDeclaration } from '../declarations.ts'
import type { LinkedRouter } from '../link/linked-router.ts'
import { exactHostOf, termsOf } from '../rule-overlap.ts'

/** Compares by code units, because every node must get the same order in any locale. */
export const compareNames = (left: string, right: string): number =>
  left < right ? -1 : Number(left > right)

const exactness = new WeakMap<RouterDeclaration, boolean>()

const namesExactHosts = ({ matcher }: RouterDeclaration): boolean =>
  matcher !== null && termsOf(matcher).every((term) => exactHostOf(term) !== null)

const hasExactHosts = ({ router }: LinkedRouter): boolean =>
  exactness.getOrInsertComputed(router, namesExactHosts)

/**
 * Returns a comparator that puts the higher priority first, as Traefik does. Traefik leaves a tie to chance.
 * Here an exact host comes first, then a guarded route, then the router's name, and then the service's name.
 *
 * @param serving - The standby routers that come before their service, and not after it.
 */
export function precedenceWith(
  serving: ReadonlySet<LinkedRouter>,
): (left: LinkedRouter, right: LinkedRouter) => number {
  const rankOf = (linked: LinkedRouter): number => {
    if (linked.standbyFor !== undefined) return serving.has(linked) ? 0 : 3
    return linked.isGuarded ? 1 : 2
  }
  return (left, right) =>
    right.router.priority - left.router.priority ||
    Number(hasExactHosts(right)) - Number(hasExactHosts(left)) ||
    rankOf(left) - rankOf(right) ||
    compareNames(left.router.name, right.router.name) ||
    compareNames(left.service.name, right.service.name)
}

/** Sorts routers as they are tried while every service has a ready task. */
export const byPrecedence: (left: LinkedRouter, right: LinkedRouter) => number = precedenceWith(
  new Set(),
)
