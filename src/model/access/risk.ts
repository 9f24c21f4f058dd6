// A risk: an effect of a change for which `meshctl` needs the operator's answer.
import type { LinkedRouter } from '../edge/link/linked-router.ts'
import { fileOwner, type EdgeService } from '../edge/declarations.ts'
import { describeOwner, ownerNameOf } from '../edge/ownership.ts'
import type { RuleTerm } from '../edge/rule-overlap.ts'
import type { ChangeRiskId, ChangeRiskKind } from '../responses/access.ts'

/** One risk of a change. */
export interface ChangeRisk {
  readonly kind: ChangeRiskKind
  readonly id: ChangeRiskId
  readonly text: string
  /** How to make the change without the risk, if that is known. */
  readonly remedy?: string
}

/** Builds a risk. The owners are sorted, so two stacks that take turns need one id. */
export function changeRisk(
  kind: ChangeRiskKind,
  site: string,
  parties: readonly EdgeService[],
  text: string,
): ChangeRisk {
  const owners = new Set(parties.map((it) => (it === fileOwner ? '@file' : ownerNameOf(it))))
  return { kind, id: `${kind}:${site}:${[...owners].sort().join(',')}`, text }
}

/** Keeps the first risk of each id. Several rules, entry points and paths often find the same risk. */
export const uniqueRisks = (risks: readonly ChangeRisk[]): ChangeRisk[] =>
  [...Map.groupBy(risks, ({ id }) => id).values()].flatMap((same) => same.slice(0, 1))

/** The risk of a change whose effects are not known. */
export const uncheckedRisk = (reason: string): ChangeRisk => ({
  kind: 'unchecked',
  id: 'unchecked:routes',
  text: `the effects on routes and guards are not known, because ${reason}`,
})

/**
 * Names a site, such as `a.test/api` or `tcp/db.test`. A TCP or UDP route for any host is named by
 * its entry points, as in `udp/dns`.
 */
export function siteNameOf(
  { router, entryPoints }: LinkedRouter,
  { host, path }: RuleTerm,
): string {
  const name = host && (host.kind === 'host' ? host.name : `{${host.pattern}}`)
  if (router.protocol !== 'http') return `${router.protocol}/${name ?? entryPoints.join('+')}`
  return `${name ?? '*'}${path?.path.replace(/\/$/, '') ?? ''}`
}

/** Names a router for operators. */
export const describeRoute = ({ router, service }: LinkedRouter): string =>
  `route ${router.name} of ${describeOwner(service)}`

const maxWarnings = 20

/** Shortens a long list of warnings, and says how many it leaves out. */
export function firstWarnings(warnings: readonly string[]): string[] {
  const more = warnings.length - maxWarnings
  const rest =
    more > 0 ? [`${more} more like these; \`meshctl access\` lists who can reach what`] : []
  return [...warnings.slice(0, maxWarnings), ...rest]
}
