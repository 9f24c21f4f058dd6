// Whether the edge's aliases are in effect, by what their nodes report.
import { quote } from '#mesh/base/mesh-error.ts'
import { edgeSettingsOf } from '#model/cluster/edge.ts'
import type { ListingProblem } from '#model/diagnosis/observations.ts'
import {
  isSameAlias,
  type AliasKey,
  type AliasObstacle,
  type AliasRecord,
} from '#model/edge/aliases/alias.ts'
import { networksOf } from '#model/network.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiAliasStatus } from '#model/responses/extensions.ts'
import { isDown, observedHealth } from '#node/routing/node-health.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { sendJson } from '../server/request-context.ts'

const explanations: Record<AliasObstacle, readonly [problem: string, hint: string]> = {
  'in-use': ['a container has its name or address', 'stop that container'],
  starting: ['the engine is still starting its placeholder container', "check the node's load"],
  'no-network': ['the engine has no such network', 'start the project that creates the network'],
  'no-bridge': ["the network is not one of the node's own bridges", 'use a bridge network'],
  'no-edge': ['it needs the edge on this node', 'widen `meshctl edge update --constraint`'],
  engine: ['the engine does not run its placeholder container', 'check Docker and the address'],
  kernel: ['meshd cannot set its address or rules', 'install nftables, and run meshd as root'],
  closed: ['the edge does not accept a connection there', 'see `meshctl ingress ls`'],
  'root-ingress': [
    'an ingress that runs as root does not dial from the fixed address',
    'give meshd another --ingress-user',
  ],
}

/** The states of the obstacles that every switch passes through. Any other obstacle is a failure. */
const passingStates: Partial<Record<AliasObstacle, ApiAliasStatus['State']>> = {
  'in-use': 'waiting',
  starting: 'starting',
  closed: 'waiting',
}

const removalOf = ({ Network, Node }: AliasKey): string =>
  `remove the alias with \`meshctl edge update --alias-rm network=${Network}${Node ? `,node=${Node}` : ''}\``

function statusOf(Node: string, record: AliasRecord, aliases: readonly AliasKey[]): ApiAliasStatus {
  const { network: Network, addresses: Addresses, isOverlay, obstacle, detail } = record
  const row = { Network, Node, Addresses }
  const key = isOverlay ? { Network } : { Network, Node }
  if (!aliases.some((it) => isSameAlias(it, key))) return { ...row, State: 'releasing' }
  if (obstacle === undefined) return { ...row, State: 'active' }

  const [problem, hint] = explanations[obstacle]
  return {
    ...row,
    State: passingStates[obstacle] ?? 'failed',
    Problem: detail ? `${problem}: ${quote(detail)}` : problem,
    Hint: `${hint}, or ${removalOf(key)}`,
  }
}

/** Lists each alias on a bridge network, and each alias on an overlay for the nodes that have the overlay. */
export function aliasStatusesOf({ catalog, observed }: ClusterView): ApiAliasStatus[] {
  const aliases = edgeSettingsOf(catalog)?.Aliases ?? []
  const reported = nodesOf(catalog)
    .filter(({ id }) => !isDown(observedHealth(observed, id)))
    .flatMap(({ id }) =>
      (observed.nodes.get(id)?.edgeAliases ?? []).map((record) => statusOf(id, record, aliases)),
    )

  const unreported = aliases.flatMap((alias): ApiAliasStatus | [] => {
    const { Network, Node } = alias
    if (Node === undefined || reported.some((it) => isSameAlias(it, alias))) return []
    const Problem = 'its node does not report it'
    const Hint = `check that meshd and Docker run on that node, or ${removalOf(alias)}`
    return { Network, Node, Addresses: [], State: 'unknown', Problem, Hint }
  })
  return [...reported, ...unreported]
}

/** Lists the aliases that are not in effect, for the doctor. */
export function aliasProblemsOf(view: ClusterView): ListingProblem[] {
  const { catalog } = view
  const ofNodes = aliasStatusesOf(view).flatMap(({ Network, Node, Problem, Hint = '' }) => {
    const subject = `the edge's alias on network ${Network} of ${nodeById(catalog, Node)?.name ?? Node}`
    return Problem === undefined ? [] : { subject, problem: Problem, hint: Hint }
  })

  const withoutNetwork = (edgeSettingsOf(catalog)?.Aliases ?? [])
    .filter(({ Network, Node }) => !Node && !networksOf(catalog).some((it) => it.name === Network))
    .map((alias) => ({
      subject: `the edge's alias on network ${alias.Network}`,
      problem: 'the cluster has no such network',
      hint: `${removalOf(alias)}; an alias on a Compose network needs node=NODE`,
    }))
  return [...ofNodes, ...withoutNetwork]
}

/** `GET /mesh/edge/aliases`: the state of each alias. */
export const listAliases: ApiHandler<'GET /mesh/edge/aliases'> = async (context, request) =>
  sendJson(request, 200, aliasStatusesOf(await context.requestedView(request)))
