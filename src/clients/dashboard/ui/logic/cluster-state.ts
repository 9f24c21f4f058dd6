// The browser's copy of the cluster, built from the events of `GET /mesh/watch`.
import type {
  ClusterSummary,
  NetworkSummary,
  NodeSummary,
  ServiceSummary,
  TaskSummary,
  WatchEvent,
} from '#model/cluster/watch.ts'

/** The browser's copy of the cluster, with its objects by id. */
export interface WatchedCluster {
  readonly cluster: ClusterSummary | null
  readonly nodes: ReadonlyMap<string, NodeSummary>
  readonly services: ReadonlyMap<string, ServiceSummary>
  readonly networks: ReadonlyMap<string, NetworkSummary>
  readonly tasks: ReadonlyMap<string, TaskSummary>
}

/** The state to which a snapshot is applied. */
export const emptyCluster: WatchedCluster = {
  cluster: null,
  nodes: new Map(),
  services: new Map(),
  networks: new Map(),
  tasks: new Map(),
}

/** Applies an event. A map without changes keeps its identity, so its views are not rendered again. */
export function applyWatchEvent(state: WatchedCluster, event: WatchEvent): WatchedCluster {
  const { Removed = [] } = event
  const merge = <T extends { readonly ID: string }>(
    known: ReadonlyMap<string, T>,
    changed: readonly T[] = [],
  ): ReadonlyMap<string, T> => {
    if (changed.length === 0 && !Removed.some((id) => known.has(id))) return known
    const merged = new Map(known)
    for (const id of Removed) merged.delete(id)
    for (const object of changed) merged.set(object.ID, object)
    return merged
  }
  return {
    cluster: event.Cluster ?? state.cluster,
    nodes: merge(state.nodes, event.Nodes),
    services: merge(state.services, event.Services),
    networks: merge(state.networks, event.Networks),
    tasks: merge(state.tasks, event.Tasks),
  }
}

/** Decodes the API's server-sent events, each of which has one `data` line, from any chunks. */
export class WatchDecoder {
  readonly #text = new TextDecoder()
  #partialLine = ''
  #isSnapshot = false;

  *decode(chunk: Uint8Array): Generator<{ isSnapshot: boolean; event: WatchEvent }> {
    const lines = this.#text.decode(chunk, { stream: true }).split('\n')
    lines[0] = this.#partialLine + lines[0]
    this.#partialLine = lines.pop() ?? ''
    for (const line of lines) {
      if (line.startsWith('event:')) this.#isSnapshot = line.slice(6).trim() === 'snapshot'
      if (!line.startsWith('data:')) continue
      yield { isSnapshot: this.#isSnapshot, event: JSON.parse(line.slice(5)) as WatchEvent }
    }
  }
}

const collator = new Intl.Collator('en', { numeric: true })

/** Sorts by name, with `node-2` before `node-10`. */
export const sortByName = <T extends { readonly Name: string }>(objects: Iterable<T>): T[] =>
  [...objects].sort((a, b) => collator.compare(a.Name, b.Name))
