// The path that traffic takes between two nodes, from what the dialling node reports about itself.
import type { NodeId } from '#mesh/base/ids.ts'
import { soleFamilyOf } from '#mesh/base/address-family.ts'
import { listOf } from '../formats/words.ts'
import { familiesOf, nodeById, nodesOf, type NodeView } from '../node.ts'
import { isPresent, presenceOf, type ClusterView } from '../observed.ts'

/**
 * How one node reaches the data path of another. `call-back`: the peer dials instead. `relayed`:
 * both dial the node `relay`, which is a name.
 */
export type PeerPath =
  | { readonly kind: 'direct' | 'call-back' | 'none' }
  | { readonly kind: 'relayed'; readonly relay: string }

/** Whether a node has joined without an open port. */
export const isOutboundOnly = ({ catalog }: ClusterView, id: string): boolean =>
  nodeById(catalog, id)?.mesh.OutboundOnly === true

/**
 * Says which IP address family each of two nodes has, if they share none. Otherwise it returns
 * null.
 */
export function describeFamilyGap(
  { catalog }: ClusterView,
  ...ids: [string, string]
): string | null {
  const [one, other] = ids.map((id) => nodeById(catalog, id))
  if (one === undefined || other === undefined) return null
  const [first, second] = [one, other].map((node) => soleFamilyOf(familiesOf(node)))
  if (first === null || second === null || first === second) return null
  return `${one.name} has only ${first} and ${other.name} only ${second}`
}

/** The remedy for nodes that share no address family, and have no relay. */
export const familyRemedy =
  'give one of them, or a node that both reach, an address in each family, and set neither --listen-addr nor --data-path-addr there'

/**
 * Returns the path on which `from` reaches `to`, or null if it is not known: one of the two does
 * not gossip, or has no ingress.
 */
export function pathOf(
  { catalog, observed }: ClusterView,
  from: NodeId,
  to: NodeId,
): PeerPath | null {
  const record = observed.nodes.get(from)
  const isCurrent = isPresent(presenceOf(observed, from)) && isPresent(presenceOf(observed, to))
  if (from === to || !isCurrent || record?.ingressReady !== true) return null
  if (record.unreachablePeers?.includes(to)) return { kind: 'none' }
  if (observed.nodes.get(to)?.ingressReady !== true) return null
  const relay = record.detours?.[to]
  if (relay === undefined) return { kind: 'direct' }
  if (relay === from) return { kind: 'call-back' }
  return { kind: 'relayed', relay: nodeById(catalog, relay)?.name ?? 'a removed node' }
}

/** Returns the live managers if a worker reports that it reaches the data path of none, or else nothing. */
export function findUnreachableManagers(view: ClusterView, id: NodeId): NodeView[] {
  if ((view.observed.nodes.get(id)?.unreachablePeers ?? []).length === 0) return []
  const managers = nodesOf(view.catalog).filter(
    (node) => node.role === 'manager' && isPresent(presenceOf(view.observed, node.id)),
  )
  return managers.every((manager) => pathOf(view, id, manager.id)?.kind === 'none') ? managers : []
}

/**
 * Explains an outbound-only node that reaches no manager's data path, and so has no relay. Returns null
 * for any other node. `problem` lacks its subject, which is that node.
 */
export function explainCutOff(
  view: ClusterView,
  id: NodeId,
): { readonly problem: string; readonly remedy: string } | null {
  const managers = isOutboundOnly(view, id) ? findUnreachableManagers(view, id) : []
  if (managers.length === 0) return null

  const gaps = managers.flatMap((manager) => describeFamilyGap(view, id, manager.id) ?? [])
  if (gaps.length === managers.length) {
    return { problem: `cannot dial a manager, because ${gaps[0]}`, remedy: familyRemedy }
  }

  const ports = listOf(managers.map(({ name, mesh }) => `${name} at ${mesh.DataPathAddress}/tcp`))
  const names = listOf(managers.map(({ name }) => name))
  const isStopped = managers.every((it) => view.observed.nodes.get(it.id)?.ingressReady === false)
  return {
    problem: `cannot dial ${ports}`,
    remedy: isStopped
      ? `read in the log of ${names} why the ingress is not running there`
      : `open that port, or correct the --advertise-addr of ${names}; if it is open, run \`meshctl doctor\` on the worker, which tests the MTU`,
  }
}

/** Whether a path works, but is not direct. */
export const isDetour = (path: PeerPath | null): path is PeerPath =>
  path?.kind === 'call-back' || path?.kind === 'relayed'

/** Words a path, such as `through n1`. */
export const formatPath = (path: PeerPath): string =>
  path.kind === 'relayed'
    ? `through ${path.relay}`
    : { direct: 'directly', 'call-back': 'by call-back', none: 'not at all' }[path.kind]

/** Lists the known paths from the other nodes to this one. `from` is a name. */
export const pathsTo = (view: ClusterView, to: NodeId): { from: string; path: PeerPath }[] =>
  nodesOf(view.catalog).flatMap(({ id, name }) => {
    const path = pathOf(view, id, to)
    return path === null ? [] : { from: name, path }
  })

/**
 * Describes how the other nodes reach the node `id`, such as `outbound only: from n1 by call-back,
 * from n3 through n1`. It is empty if the node accepts connections and no node reports a detour or
 * a failure.
 */
export function describePathsTo(view: ClusterView, id: NodeId): string {
  const mark = isOutboundOnly(view, id) ? 'outbound only' : ''
  const paths = pathsTo(view, id)
  if (mark === '' && paths.every(({ path }) => path.kind === 'direct')) return ''
  const groups = [...Map.groupBy(paths, ({ path }) => formatPath(path))].map(
    ([way, same]) => `from ${listOf(same.map(({ from }) => from).sort())} ${way}`,
  )
  return [mark, groups.sort().join(', ')].filter(Boolean).join(': ')
}

/**
 * Returns a warning that names the nodes which reach the node `id` only by a detour, although it
 * should accept their connections. Null if there are none.
 */
export function detourWarning(view: ClusterView, id: NodeId): string | null {
  if (isOutboundOnly(view, id)) return null
  const names = nodesOf(view.catalog).flatMap((from) =>
    isDetour(pathOf(view, from.id, id)) && !describeFamilyGap(view, from.id, id) ? from.name : [],
  )
  if (names.length === 0) return null
  return `reached from ${listOf(names.sort())} only by a detour: check firewall, packet loss and --advertise-addr`
}

/** Says that the new ingress of a live node has not taken over yet. Null for any other node. */
export const handoverNote = ({ observed }: ClusterView, id: NodeId): string | null =>
  observed.nodes.get(id)?.isHandingOver === true && isPresent(presenceOf(observed, id))
    ? 'handover not finished: the old ingress still serves'
    : null
