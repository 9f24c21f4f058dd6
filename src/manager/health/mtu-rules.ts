// The rules for packets that are lost, or too large for their path.
import {
  observedNodes,
  type Examination,
  type MtuObservation,
} from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { listOf } from '#model/formats/words.ts'
import { asArgument, checkEachNode, distinct, groupBySuspect } from './check.ts'

/** The smallest common MTU that `smallSegmentBytes` fits. */
const minWorkingMtu = 1280

/**
 * A faulty path, with the ids and the names (`from`, `to`) of its two nodes. `isObserved` says
 * whether `to` has answered the doctor.
 */
type FaultyPath<Path> = Path & { ids: string[]; from: string; to: string; isObserved: boolean }
type LossyPath = FaultyPath<MtuObservation['lossyPaths'][number]>

/** Lists the paths of one kind that the nodes found. */
export function faultyPathsOf<Path extends { readonly node: string }>(
  examination: Examination,
  select: (observation: MtuObservation) => readonly Path[] | undefined,
): FaultyPath<Path>[] {
  const nodes = new Map(examination.nodes.map((node) => [node.id, node]))
  return observedNodes(examination).flatMap(({ id, name: from, observation: { mtu } }) =>
    ((mtu && select(mtu)) ?? []).map((path) => {
      const { name: to = asArgument(path.node, 'NODE'), result } = nodes.get(path.node) ?? {}
      return { ...path, ids: [id, path.node], from, to, isObserved: result?.kind === 'observed' }
    }),
  )
}

/**
 * Reports the paths that lose large packets because their MTU is too small. The remedy changes one
 * end, because TCP uses the smaller MSS in both directions.
 */
export function describeLossyPaths(paths: readonly LossyPath[]): Finding[] {
  return groupBySuspect(paths, ({ from, to }) => [from, to]).map(([node, same]) => {
    const ends = new Set([...distinct(same, 'from'), ...distinct(same, 'to')])
    const others = [...ends].filter((name) => name !== node)
    const workingMtu = Math.min(...same.map((path) => path.workingMtu))
    const mtu = Math.min(...same.map((path) => path.mtu))
    const device = asArgument(same.find(({ from }) => from === node)?.device ?? '', 'DEVICE')
    const either = others.length === 1 ? ` (or do that on ${others[0]})` : ''
    const isWorking = workingMtu >= minWorkingMtu && same.every(({ isObserved }) => isObserved)
    const effect = isWorking
      ? 'connections hang for seconds, until meshd dials again with smaller segments'
      : 'connections open and then hang'
    return {
      severity: isWorking ? 'warning' : 'error',
      nodes: [node, ...others],
      what: `the path between ${node} and ${listOf(others)} has a smaller MTU than their interfaces: packets of ${mtu} bytes are lost and those of ${workingMtu} arrive, so ${effect}`,
      hint: `on ${node}, run \`ip link set ${device} mtu ${workingMtu}\` for the interface that leads to the other nodes, and set that MTU in its network configuration${either}; or let ICMP "fragmentation needed" pass`,
    }
  })
}

/** Reports the paths that lose packets of any size. */
export function describePacketLoss(paths: readonly FaultyPath<{ percent: number }>[]): Finding[] {
  return groupBySuspect(paths, ({ from, to }) => [from, to]).map(([node, same]) => {
    const others = [...new Set(same.map(({ from, to }) => (from === node ? to : from)))]
    return {
      severity: 'warning',
      nodes: [node, ...others],
      what: `the path between ${node} and ${listOf(others)} loses packets: ${Math.max(...same.map((it) => it.percent))} % of the round trips failed; traffic takes a detour if a clean one exists`,
      hint: 'find the faulty link with `mtr` between these nodes, and check its cable, its load or your provider',
    }
  })
}

/** Checks that the packets of tasks without an overlay network fit the node's own link. */
export function checkBridgeMtu(examination: Examination): Finding[] {
  return checkEachNode(examination, ({ observation }) => {
    const bridge = observation.mtu?.bridge
    if (!bridge) return []
    const what = `the MTU of ${bridge.device} is ${bridge.deviceMtu}, but tasks without an overlay network use ${bridge.mtu}, so their downloads hang wherever ICMP is filtered`
    const hint = `end its tasks by a drain, or by \`meshctl service stop\` if they cannot move; then run \`docker network rm ${asArgument(bridge.name, 'NETWORK')}\` there, and start them again: meshd creates that network with the smaller MTU`
    return [{ severity: 'warning', what, hint }]
  })
}
