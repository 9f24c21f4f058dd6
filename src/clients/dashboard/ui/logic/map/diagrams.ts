// Divides the graph into diagrams that are small enough to read, and to lay out at once.
import {
  hasRefusal,
  joinArrows,
  type EntryVertex,
  type MapArrow,
  type MapGraph,
  type WorkloadVertex,
} from './graph.ts'

/** Stands for what the diagram does not draw: a workload of another diagram, or several callees or entries. */
interface ReferenceVertex {
  readonly kind: 'reference'
  readonly id: string
  readonly title: string
  readonly note: string
  /** The workload whose own diagram shows more. */
  readonly workload: WorkloadVertex
  /** The routes and ports that it stands for. */
  readonly entries?: readonly EntryVertex[]
}

/** The vertex for all clients outside the cluster. */
export const outside = { kind: 'outside', id: 'outside', title: 'Outside' } as const

export type MapVertex = typeof outside | EntryVertex | WorkloadVertex | ReferenceVertex

/** A part of the map that is laid out by itself. */
export interface MapDiagram {
  readonly title: string
  readonly vertices: readonly MapVertex[]
  readonly arrows: readonly MapArrow[]
  /** The number of calls beyond `maxCallArrows`. */
  readonly omittedCalls: number
}

/** Up to this many workloads share one diagram. With more, each stack has its own. */
const maxSharedWorkloads = 20
const maxWorkloads = 30
const maxCallArrows = 120
/** More callees of one workload in other diagrams become one reference, as for a metrics scraper. */
const maxReferences = 3
/** The most entries that are drawn for one workload, and for the workload that is selected. */
const maxEntries = { usual: 5, selected: 40 }

/** Returns the diagrams of the whole map, or those in which a name or an address has the text `search`. */
export function overviewDiagrams(graph: MapGraph, search = ''): MapDiagram[] {
  const all = [...graph.workloads.values()]
  const wanted = search.trim().toLowerCase()
  const isWanted = ({ id, name, stack }: WorkloadVertex): boolean => {
    const addresses =
      graph.entries.get(id)?.flatMap(({ ways }) => ways.map((it) => it.Address)) ?? []
    return [name, stack, ...addresses].some((text) => text.toLowerCase().includes(wanted))
  }

  const isShared = all.length <= maxSharedWorkloads && wanted === ''
  const groups = Map.groupBy(all, ({ stack }) => {
    if (isShared) return 'All services'
    return stack === '' ? 'Without a stack' : `Stack ${stack}`
  })
  const callsByCaller = Map.groupBy(graph.calls, ({ from }) => from)
  const refusalsByCallee = Map.groupBy(graph.calls.filter(hasRefusal), ({ to }) => to)

  return [...groups]
    .flatMap(([title, members]) => split(title, members))
    .filter(({ members }) => members.some(isWanted))
    .map(({ title, members }) => {
      // A call is drawn at its caller. A refusal concerns both ends.
      const calls = members.flatMap(({ id }) => [
        ...(callsByCaller.get(id) ?? []),
        ...(refusalsByCallee.get(id) ?? []),
      ])
      const entries = members.map((it) => entriesOf(graph, it, maxEntries.usual))
      return assemble(graph, title, members, entries, callsOf(graph, members, [...new Set(calls)]))
    })
}

/** Returns the diagrams of one workload with its entries, its callers and its callees. */
export function selectionDiagrams(graph: MapGraph, selected: WorkloadVertex): MapDiagram[] {
  const own = graph.calls.filter(({ from, to }) => from === selected.id || to === selected.id)
  const callsByOther = Map.groupBy(own, ({ from, to }) => (from === selected.id ? to : from))
  const others = [...graph.workloads.values()].filter(({ id }) => callsByOther.has(id))

  return split(selected.name, others).map(({ title, members }) => {
    const all = [selected, ...members]
    const calls = members.flatMap(({ id }) => callsByOther.get(id) ?? [])
    const callers = members.filter(({ id }) => calls.some(({ from }) => from === id))
    const entries = [
      entriesOf(graph, selected, maxEntries.selected),
      ...callers.map((it) => entriesOf(graph, it, maxEntries.usual)),
    ]
    return assemble(graph, title, all, entries, callsOf(graph, all, calls))
  })
}

/** Splits a group into one or more parts of up to `maxWorkloads`. */
function split(title: string, members: readonly WorkloadVertex[]) {
  const length = Math.max(1, Math.ceil(members.length / maxWorkloads))
  return Array.from({ length }, (_, at) => ({
    title: at === 0 ? title : `${title}, part ${at + 1}`,
    members: members.slice(at * maxWorkloads, (at + 1) * maxWorkloads),
  }))
}

type DiagramPart = Pick<MapDiagram, 'vertices' | 'arrows'>

function assemble(
  graph: MapGraph,
  title: string,
  members: readonly WorkloadVertex[],
  entries: readonly DiagramPart[],
  calls: Omit<MapDiagram, 'title'>,
): MapDiagram {
  const entryVertices = entries.flatMap((it) => it.vertices)
  const logins = loginsOf(graph, members, entryVertices)
  const vertices = [...entryVertices, ...members, ...calls.vertices, ...logins.vertices]
  return {
    title,
    vertices: [...new Map(vertices.map((it) => [it.id, it])).values()],
    arrows: joinArrows([...entries, calls, logins].flatMap((it) => it.arrows)),
    omittedCalls: calls.omittedCalls,
  }
}

/** Returns the way from the outside to a workload. */
function entriesOf(graph: MapGraph, workload: WorkloadVertex, limit: number): DiagramPart {
  const all = graph.entries.get(workload.id) ?? []
  const drawn: MapVertex[] = all.slice(0, limit)
  const open: MapVertex[] = all.slice(0, limit).filter((it) => it.isPublic)
  if (all.length > limit) {
    const rest = referenceTo(workload, 'entries', `${all.length - limit} more`, 'routes and ports')
    drawn.push({ ...rest, entries: all.slice(limit) })
    if (all.slice(limit).some((it) => it.isPublic)) open.push(rest)
  }
  return {
    vertices: open.length > 0 ? [outside, ...drawn] : drawn,
    arrows: [
      ...open.map(({ id }) => ({ from: outside.id, to: id, calls: [] })),
      ...drawn.map(({ id }) => ({ from: id, to: workload.id, calls: [] })),
    ],
  }
}

/** Returns the arrows from routes to their login servers, with a reference for each that is not among `members`. */
function loginsOf(
  graph: MapGraph,
  members: readonly WorkloadVertex[],
  drawn: readonly MapVertex[],
): DiagramPart {
  const vertices: MapVertex[] = []
  const arrows: MapArrow[] = []
  for (const entry of drawn.filter((it) => it.kind === 'entry')) {
    for (const server of entry.logins.flatMap((id) => graph.workloads.get(id) ?? [])) {
      const end = members.includes(server)
        ? server
        : referenceTo(server, 'to', server.title, placeOf(server))
      vertices.push(end)
      arrows.push({ from: entry.id, to: end.id, calls: [], isLogin: true })
    }
  }
  return { vertices, arrows }
}

/** Returns the arrows of calls, with a reference for each end that is not among `members`. */
function callsOf(graph: MapGraph, members: readonly WorkloadVertex[], calls: readonly MapArrow[]) {
  const memberIds = new Set(members.map(({ id }) => id))
  const isLeaving = (call: MapArrow): boolean => !memberIds.has(call.to) && !hasRefusal(call)
  const leavingByCaller = Map.groupBy(calls.filter(isLeaving), ({ from }) => from)
  const references = new Map<string, ReferenceVertex>()

  const endOf = (call: MapArrow, end: 'from' | 'to'): string => {
    const [workload, caller] = [call[end], call.from].map((id) => graph.workloads.get(id))
    if (!workload || !caller || memberIds.has(workload.id)) return call[end]
    const count = isLeaving(call) ? (leavingByCaller.get(caller.id)?.length ?? 0) : 0
    const reference =
      count > maxReferences
        ? referenceTo(caller, 'callees', `${count} services`, 'elsewhere on the map')
        : referenceTo(workload, end, workload.title, placeOf(workload))
    references.set(reference.id, reference)
    return reference.id
  }

  const all = joinArrows(
    calls.map((it) => ({ ...it, from: endOf(it, 'from'), to: endOf(it, 'to') })),
  )
  const arrows = all
    .sort((a, b) => Number(hasRefusal(b)) - Number(hasRefusal(a)))
    .slice(0, maxCallArrows)
  const ends = new Set(arrows.flatMap(({ from, to }) => [from, to]))
  const vertices = [...references.values()].filter(({ id }) => ends.has(id))
  return { vertices, arrows, omittedCalls: all.length - arrows.length }
}

const placeOf = ({ stack }: WorkloadVertex): string =>
  stack === '' ? 'without a stack' : `in stack ${stack}`

const referenceTo = (
  workload: WorkloadVertex,
  role: string,
  title: string,
  note: string,
): ReferenceVertex => ({
  kind: 'reference',
  id: `${role}/${workload.id}`,
  title,
  note,
  workload,
})
