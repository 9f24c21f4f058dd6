// Turns the filters' rejections into an explanation for the operator. The API returns it as JSON.
import { type FilterName, filters } from './filters.ts'

/** Why a task cannot be scheduled. */
export interface Explanation {
  /** The number of nodes that were considered. */
  readonly nodes: number
  /** One per reason, in the order of the filters. */
  readonly lines: readonly ExplanationLine[]
  /** What the operator can try. */
  readonly hint: string
}

/** One reason, with the number of nodes that it excludes. */
export interface ExplanationLine {
  readonly filter: FilterName
  readonly nodes: number
  readonly reason: string
  /** `2 nodes: constraint node.labels.zone==a not satisfied`. */
  readonly text: string
}

/** The first filter that rejected a node, and its reason. */
export interface NodeRejection {
  readonly filter: FilterName
  readonly reason: string
}

/** Groups the rejections, one for each node, by reason. */
export function explain(rejections: readonly NodeRejection[]): Explanation {
  const groups = Map.groupBy(rejections.toSorted(byFilter), (one) => `${one.filter} ${one.reason}`)
  const lines = [...groups.values()].flatMap(([first, ...others]) => {
    if (first === undefined) return []
    const nodes = others.length + 1
    return { ...first, nodes, text: `${formatNodeCount(nodes)}: ${first.reason}` }
  })
  return { nodes: rejections.length, lines, hint: hintFor(lines) }
}

/** Formats an explanation in Swarm's style, for `Status.Err` of a pending task. */
export function formatPendingError({ lines }: Explanation): string {
  if (lines.length === 0) return 'no suitable node (there are no nodes)'
  const reasons = lines.map(({ reason, nodes }) => `${reason} on ${formatNodeCount(nodes)}`)
  return `no suitable node (${reasons.join('; ')})`
}

/** Addresses the reason that excludes the most nodes. In a tie, the later filter wins. */
function hintFor(lines: readonly ExplanationLine[]): string {
  let main: ExplanationLine | undefined
  for (const line of lines) if (main === undefined || line.nodes >= main.nodes) main = line
  return main === undefined ? joinHint : hintOf(main)
}

const joinHint = 'add a node: meshctl swarm join-token worker prints the command for it'

function hintOf({ filter, reason }: ExplanationLine): string {
  switch (filter) {
    case 'readiness':
      return `see meshctl node ls; or ${joinHint}`
    case 'availability':
      return 'meshctl node update --availability active NODE lets a node take tasks again'
    case 'constraint':
      return constraintHint(reason)
    case 'platform':
      return 'use an image for the platform of the nodes'
    case 'runtime':
      return reason.endsWith('needs a command')
        ? 'give the command to run after the image, or start nodes with --runtime docker'
        : 'start nodes with --runtime docker'
    case 'network':
      return reason.includes(' overlaps ')
        ? 'create the network again with another subnet, or remove that route or network from the node'
        : 'overlay networks need a meshd that runs as root, /dev/net/tun, nftables and conntrack'
    case 'addresses':
      return reason.endsWith('was removed')
        ? 'take the network off the service with meshctl service update --network-rm'
        : 'scale a service on that network down, or move it to a network with a larger subnet'
    case 'secrets':
      return 'start meshd with --secrets-dir set to a tmpfs that the engine sees under the same path'
    case 'resources':
      if (reason.includes('generic'))
        return "reserve less, or add it to node-generic-resources in an engine's daemon.json"
      return `reserve less, or ${joinHint}`
    case 'host-port':
      return 'publish another port, or use ingress mode, in which tasks on one node can share a port'
    case 'max-replicas':
      return `raise --replicas-max-per-node, or ${joinHint}`
  }
}

function constraintHint(reason: string): string {
  const label = /node\.labels\.([^\s=!]+)\s*==\s*(.+?) not satisfied$/.exec(reason)
  if (label === null)
    return 'meshctl node inspect --pretty NODE shows the values that a constraint can match'
  return `meshctl node update --label-add ${label[1]}=${label[2]} NODE makes a node fit`
}

const formatNodeCount = (nodes: number): string => (nodes === 1 ? '1 node' : `${nodes} nodes`)

const rank = new Map(filters.map((filter, at) => [filter.name, at]))

function byFilter(left: NodeRejection, right: NodeRejection): number {
  const order = (rank.get(left.filter) ?? 0) - (rank.get(right.filter) ?? 0)
  return order || (left.reason < right.reason ? -1 : 1)
}
