// The rules for packets that are too large for their path.
import {
  observedNodes,
  type Examination,
  type MtuObservation,
} from '#model/diagnosis/observations.ts'
import { listOf, type Finding } from '#model/diagnosis/report.ts'
import { asArgument, distinct, groupBySuspect, mergeProblems } from './check.ts'

/** A path that loses large packets. `from` and `to` are names. */
export interface LossyPath extends Omit<MtuObservation['lossyPaths'][number], 'node'> {
  readonly ids: readonly string[]
  readonly from: string
  readonly to: string
}

/** Lists the lossy paths that the nodes found. */
export function lossyPathsOf(examination: Examination): LossyPath[] {
  const names = new Map(examination.nodes.map(({ id, name }) => [id, name]))
  return observedNodes(examination).flatMap(({ id, name: from, observation }) =>
    (observation.mtu?.lossyPaths ?? []).map(({ node, ...sizes }) => {
      return { ...sizes, ids: [id, node], from, to: names.get(node) ?? asArgument(node, 'NODE') }
    }),
  )
}

/** Reports lossy paths. The remedy changes one end, because TCP uses the smaller MSS in both directions. */
export function describeLossyPaths(paths: readonly LossyPath[]): Finding[] {
  return groupBySuspect(paths, ({ from, to }) => [from, to]).map(([node, same]) => {
    const ends = new Set([...distinct(same, 'from'), ...distinct(same, 'to')])
    const others = [...ends].filter((name) => name !== node)
    const workingMtu = Math.min(...same.map((path) => path.workingMtu))
    const mtu = Math.min(...same.map((path) => path.mtu))
    const device = asArgument(same.find(({ from }) => from === node)?.device ?? '', 'DEVICE')
    const either = others.length === 1 ? ` (or do that on ${others[0]})` : ''
    return {
      severity: 'error',
      nodes: [node, ...others],
      what: `the path between ${node} and ${listOf(others)} has a smaller MTU than their interfaces: packets of ${mtu} bytes are lost and those of ${workingMtu} arrive, so connections open and then hang`,
      hint: `on ${node}, run \`ip link set ${device} mtu ${workingMtu}\` for the interface that leads to the other nodes, and set that MTU in its network configuration${either}; or let ICMP "fragmentation needed" pass`,
    }
  })
}

/** Checks that the packets of tasks without an overlay network fit the node's own link. */
export function checkBridgeMtu(examination: Examination): Finding[] {
  return mergeProblems(
    observedNodes(examination).flatMap(({ name: node, observation }) => {
      const bridge = observation.mtu?.bridge
      if (!bridge) return []
      return {
        node,
        severity: 'warning',
        what: `the MTU of ${bridge.device} is ${bridge.deviceMtu}, but tasks without an overlay network use ${bridge.mtu}, so their downloads hang wherever ICMP is filtered`,
        hint: `end its tasks by a drain, or by \`meshctl service stop\` if they cannot move; then run \`docker network rm ${asArgument(bridge.name, 'NETWORK')}\` there, and start them again: meshd creates that network with the smaller MTU`,
      } as const
    }),
  )
}
