// Places the vertices of a diagram with dagre, from left to right. Lengths are in CSS pixels.
import { Graph, layout } from '@dagrejs/dagre'
import { outside, type MapDiagram } from './diagrams.ts'
import { arrowIdOf } from './graph.ts'

/** All that the layout depends on. It has no figure and no state, so those never move anything. */
export interface DiagramShape {
  readonly vertices: readonly { readonly id: string; readonly stack: string }[]
  readonly arrows: readonly {
    readonly id: string
    readonly from: string
    readonly to: string
    readonly isCall: boolean
  }[]
}

type MapPoint = Readonly<Record<'x' | 'y', number>>
export type MapRect = Readonly<Record<'left' | 'top' | 'width' | 'height', number>>

/** An arrow as an SVG path, with its tip and the places for a label. */
export interface ArrowPath {
  readonly path: string
  readonly tip: string
  readonly places: Readonly<Record<'start' | 'middle' | 'end', MapPoint>>
}

export interface DiagramLayout {
  readonly width: number
  readonly height: number
  readonly vertices: ReadonlyMap<string, MapRect>
  readonly stacks: ReadonlyMap<string, MapRect>
  readonly arrows: ReadonlyMap<string, ArrowPath>
}

/** The part of dagre's graph that is used here. Its own declarations do not resolve under `nodenext`. */
interface DagreGraph {
  setGraph(options: object): void
  setNode(id: string, size: { width: number; height: number }): void
  setParent(id: string, parent: string): void
  setEdge(from: string, to: string, options: { weight?: number; minlen?: number }): void
  node(id: string): MapPoint
  edge(from: string, to: string): { readonly points: readonly MapPoint[] }
  nodeEdges(id: string): readonly object[]
  inEdges(id: string): readonly object[]
  successors(id: string): readonly string[]
}

const vertexHeight = 50
const columnGap = 92
/** The widths of the columns for the outside and for entries. */
const firstColumnWidths = [50, 212]
const columnWidth = 164
const stackPadding = { top: 28, side: 12 }
const margin = 24
/** Vertices without arrows form rows of this length. */
const unconnectedPerRow = 3
const tipLength = 7
const labelOffset = { x: 22, y: 12 }

/** Returns the shape of a diagram. */
export const shapeOf = ({ vertices, arrows }: MapDiagram): DiagramShape => ({
  vertices: vertices.map((it) => ({ id: it.id, stack: it.kind === 'workload' ? it.stack : '' })),
  arrows: arrows.map((it) => ({
    id: arrowIdOf(it),
    from: it.from,
    to: it.to,
    isCall: it.calls.length > 0,
  })),
})

/** Lays out a diagram. Equal shapes get equal layouts. */
export function layOut(shape: DiagramShape): DiagramLayout {
  // In a few graphs, dagre puts a vertex into the frame of another stack. Another alignment avoids that.
  let placed = layOutWith({}, shape)
  for (const align of ['UR', 'DL', 'UL', 'DR'] as const) {
    if (hasMisplacedVertex(shape, placed)) placed = layOutWith({ align }, shape)
  }
  return placed
}

/** Whether two rectangles have an area in common. */
const overlaps = (a: MapRect, b: MapRect): boolean =>
  a.left < b.left + b.width &&
  b.left < a.left + a.width &&
  a.top < b.top + b.height &&
  b.top < a.top + a.height

const hasMisplacedVertex = (shape: DiagramShape, { vertices, stacks }: DiagramLayout): boolean =>
  shape.vertices.some(({ id, stack }) => {
    const rect = vertices.get(id)
    return rect && [...stacks].some(([name, frame]) => name !== stack && overlaps(rect, frame))
  })

function layOutWith(options: { align?: string }, shape: DiagramShape): DiagramLayout {
  const graph = toDagreGraph(shape)
  graph.setGraph({ ...options, rankdir: 'LR', nodesep: 14, edgesep: 20, ranksep: columnGap })
  layout(graph, { useDynamic: false })

  // dagre's ranks become the fixed columns. Its heights are kept.
  const centerOf = (id: string): MapPoint => graph.node(id)
  const ranks = [...new Set(shape.vertices.map(({ id }) => centerOf(id).x))].sort((a, b) => a - b)
  const widths = firstColumnWidths.slice(firstColumnOf(shape))
  const columns = new Map(ranks.map((x, at) => [x, columnAt(at, widths)]))
  const crossings = new Map(
    shape.arrows.map(({ id, from, to }) => {
      const inner = graph.edge(from, to).points.slice(1, -1)
      return [id, inner.filter(({ x }) => columns.has(x))]
    }),
  )

  const boxes = shape.vertices.filter(({ id }) => id !== outside.id)
  const minY = Math.min(
    ...boxes.map(
      ({ id, stack }) => centerOf(id).y - vertexHeight / 2 - (stack ? stackPadding.top : 0),
    ),
    ...[...crossings.values()].flat().map(({ y }) => y),
  )
  const rectAt = ({ x, y }: MapPoint, height = 0): MapRect => ({
    ...(columns.get(x) ?? columnAt(0, widths)),
    top: Math.round(y - minY + margin - height / 2),
    height,
  })
  const vertices = new Map(boxes.map(({ id }) => [id, rectAt(centerOf(id), vertexHeight)]))

  const entries = shape.arrows.flatMap(
    ({ from, to }) => (from === outside.id && vertices.get(to)) || [],
  )
  if (entries.length > 0) {
    const top = middleOf(boundsOf(entries)) - vertexHeight / 2
    vertices.set(outside.id, { ...columnAt(0, widths), top, height: vertexHeight })
  }

  const stacks = new Map<string, MapRect>()
  for (const [stack, members] of Map.groupBy(boxes, (it) => it.stack)) {
    if (stack === '') continue
    stacks.set(stack, frameOf(members.flatMap(({ id }) => vertices.get(id) ?? [])))
  }

  const stops = shape.arrows.map(({ id, from, to }) => {
    const between = crossings.get(id)?.map((point) => rectAt(point)) ?? []
    return { id, rects: [vertices.get(from) ?? [], between, vertices.get(to) ?? []].flat() }
  })
  const all = boundsOf([
    ...vertices.values(),
    ...stacks.values(),
    ...stops.flatMap((it) => it.rects),
  ])
  return {
    width: all.left + all.width + margin,
    height: all.top + all.height + margin,
    vertices,
    stacks,
    arrows: new Map(stops.map(({ id, rects }) => [id, pathThrough(rects)])),
  }
}

function toDagreGraph({ vertices, arrows }: DiagramShape): DagreGraph {
  const graph: DagreGraph = new Graph({ compound: true })
  for (const { id, stack } of [{ id: outside.id, stack: '' }, ...vertices]) {
    graph.setNode(id, { width: columnWidth, height: vertexHeight })
    if (stack === '') continue
    graph.setNode(`stack/${stack}`, { width: 0, height: 0 })
    graph.setParent(id, `stack/${stack}`)
  }
  for (const { from, to } of arrows) graph.setEdge(from, to, { weight: 2 })

  // The remaining edges are not drawn. A heavy edge holds each entry in the first column.
  for (const { from, isCall } of arrows) {
    if (!isCall && from !== outside.id) graph.setEdge(outside.id, from, { weight: 1000 })
  }
  const unconnected = vertices.filter(({ id }) => graph.nodeEdges(id).length === 0)
  for (const members of Map.groupBy(unconnected, ({ stack }) => stack).values()) {
    for (const [at, { id }] of members.entries()) {
      const previous = members[at - 1]
      if (previous && at % unconnectedPerRow !== 0) graph.setEdge(previous.id, id, {})
    }
  }

  // What the outside does not reach still belongs to the right of the entries.
  const reached = new Set<string>()
  const reach = (id: string): void => {
    if (reached.has(id)) return
    reached.add(id)
    graph.successors(id).forEach(reach)
  }
  reach(outside.id)
  const sources = vertices.filter(({ id }) => graph.inEdges(id).length === 0)
  for (const { id } of [...sources, ...vertices]) {
    if (!reached.has(id)) graph.setEdge(outside.id, id, { minlen: 2 })
    reach(id)
  }
  return graph
}

/** Returns the leftmost column that has a vertex. */
function firstColumnOf({ arrows }: DiagramShape): number {
  if (arrows.some(({ from }) => from === outside.id)) return 0
  return arrows.every(({ isCall }) => isCall) ? 2 : 1
}

function columnAt(index: number, widths: readonly number[]): Pick<MapRect, 'left' | 'width'> {
  const before = index === 0 ? null : columnAt(index - 1, widths)
  const left = before === null ? margin : before.left + before.width + columnGap
  return { left, width: widths[index] ?? columnWidth }
}

const middleOf = ({ top, height }: MapRect): number => top + height / 2

function boundsOf(rects: readonly MapRect[]): MapRect {
  const left = Math.min(...rects.map((it) => it.left))
  const top = Math.min(...rects.map((it) => it.top))
  const right = Math.max(...rects.map((it) => it.left + it.width))
  const bottom = Math.max(...rects.map((it) => it.top + it.height))
  return { left, top, width: right - left, height: bottom - top }
}

function frameOf(members: readonly MapRect[]): MapRect {
  const { left, top, width, height } = boundsOf(members)
  const { top: above, side } = stackPadding
  return {
    left: left - side,
    top: top - above,
    width: width + 2 * side,
    height: height + above + side,
  }
}

/** Draws an arrow that is straight within columns and bends only between them, so that it crosses no vertex. */
function pathThrough(stops: readonly MapRect[]): ArrowPath {
  const [first, second] = stops as [MapRect, MapRect]
  const sign = second.left > first.left ? 1 : -1
  const sideOf = (rect: MapRect, side: number): MapPoint => ({
    x: rect.left + (side > 0 ? rect.width : 0),
    // An arrow to the left runs lower, so that it does not cover its opposite.
    y: middleOf(rect) + (sign < 0 ? rect.height / 4 : 0),
  })

  const start = sideOf(first, sign)
  let path = `M${start.x},${start.y}`
  let end = start
  for (const [at, stop] of stops.slice(1).entries()) {
    const from = sideOf(stops[at] ?? first, sign)
    end = sideOf(stop, -sign)
    const toX = end.x - sign * tipLength
    const bendX = (from.x + toX) / 2
    path += `H${from.x}C${bendX},${from.y} ${bendX},${end.y} ${toX},${end.y}`
  }

  const middle =
    stops.length > 2
      ? { x: second.left + second.width / 2, y: second.top }
      : { x: (start.x + end.x - sign * tipLength) / 2, y: (start.y + end.y) / 2 }
  const places = {
    start: { x: start.x + sign * labelOffset.x, y: start.y - labelOffset.y },
    middle,
    end: { x: end.x - sign * labelOffset.x, y: end.y - labelOffset.y },
  }
  return { path, tip: `M${end.x},${end.y}l${-sign * (tipLength + 1)},-4.5v9z`, places }
}

/** Returns the nearest vertex from `id` in a direction, such as `{ x: 1, y: 0 }` for the right. */
export function nearestVertex(
  { vertices }: DiagramLayout,
  id: string,
  direction: MapPoint,
): string | undefined {
  const from = vertices.get(id)
  if (from === undefined) return undefined
  const candidates = [...vertices].flatMap(([other, { left, top }]) => {
    const x = left - from.left
    const y = top - from.top
    const isAhead = x * direction.x + y * direction.y > 0
    return isAhead ? { other, across: Math.abs(x), down: Math.abs(y) } : []
  })
  // The nearest column comes first, so that the keys reach every vertex.
  return candidates.sort((a, b) => a.across - b.across || a.down - b.down)[0]?.other
}
