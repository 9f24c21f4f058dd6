// Finds the routes that get no request by mistake. Without a priority the longer rule wins, so a
// second host name in a site's rule can take all requests from the route of its `/api`.
import { changeRisk, describeRoute, siteNameOf } from '#model/access/risk.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { isTlsInput, type LinkedRouter } from '#model/edge/link/linked-router.ts'
import { isSharedWith } from '#model/edge/ownership.ts'
import { termsOf } from '#model/edge/rule-overlap.ts'
import { httpEntryPoint, httpsEntryPoint } from '#model/edge/settings.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ChangeRiskId } from '#model/responses/access.ts'
import { findWinner } from './router-access.ts'

/** Why a router gets no request, and the values of `--accept` that allow that. */
interface Outranking {
  readonly problem: string
  readonly riskIds: readonly ChangeRiskId[]
}

/** TLS on the HTTP port, and cleartext on the HTTPS port. A router without entry points has such an input, but no visitor uses it. */
const unusualInputs: ReadonlySet<string> = new Set([`${httpEntryPoint} tls`, httpsEntryPoint])

/**
 * Returns which routes take every request of a router. Null if a request arrives, or if the router
 * is outranked on purpose.
 *
 * @param parts - The parts into which the defaults of the entry points have split one router.
 */
export function findOutranking(
  edge: CompiledEdge,
  parts: readonly LinkedRouter[],
): Outranking | null {
  const winners = new Set<string>()
  const riskIds = new Set<ChangeRiskId>()
  for (const linked of parts) {
    const { matcher } = linked.router
    const terms = matcher === null ? [] : termsOf(matcher)
    for (const input of usedInputsOf(linked)) {
      for (const term of terms) {
        const winner = findWinner(edge, linked, term, input)
        if (winner === undefined || mayOutrank(winner, linked)) return null
        winners.add(describeRoute(winner))
        riskIds.add(
          changeRisk('site', siteNameOf(linked, term), [linked.service, winner.service], '').id,
        )
      }
    }
  }

  if (winners.size === 0) return null
  return { problem: `all its requests go to ${[...winners].join(' and ')}`, riskIds: [...riskIds] }
}

/** Lists the inputs at which visitors should reach a router's tasks. The cleartext half of `mesh.route` is a redirect. */
const usedInputsOf = ({ inputs, router }: LinkedRouter): string[] =>
  inputs.filter((it) => !unusualInputs.has(it) && (router.tls !== 'redirect' || isTlsInput(it)))

/** Whether the labels show that `winner` is meant to come first, or the order makes no difference. */
function mayOutrank(winner: LinkedRouter, loser: LinkedRouter): boolean {
  const hasPriority = [winner, loser].some(({ router }) => router.hasExplicitPriority)
  const isShared =
    isSharedWith(winner.service, loser.service) || isSharedWith(loser.service, winner.service)
  const isEquivalent = jsonEqual(treatmentOf(winner), treatmentOf(loser))
  return hasPriority || winner.onlyRedirects || isShared || isEquivalent
}

/** Returns what a router does with a request: its checks and other steps, and where it forwards to. */
const treatmentOf = ({ middlewares, requiredCertificate, backend }: LinkedRouter) => ({
  middlewares,
  requiredCertificate,
  members: backend?.members.map(({ serviceId, port }) => [serviceId, port]),
  servers: backend?.servers,
})
