// One diagram of the map.
import type { JSX } from 'preact'
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { countOf } from '../../logic/format.ts'
import { mapHref, routeHref, routeSearchHref, serviceHref } from '../../logic/location.ts'
import { outside, type MapDiagram, type MapVertex } from '../../logic/map/diagrams.ts'
import { arrowWidthOf, type MapFigures, type VertexFigures } from '../../logic/map/figures.ts'
import { arrowIdOf, hasRefusal, type MapArrow, type WorkloadVertex } from '../../logic/map/graph.ts'
import { layOut, nearestVertex, shapeOf, type ArrowPath } from '../../logic/map/layout.ts'
import { Elided } from '../elements.tsx'

/** A diagram shrinks to this scale to fit the page. Beyond that, it scrolls sideways. */
const minScale = 0.75
const scrollMargin = 8
const maxNamedPorts = 2
/** The characters at the end of a long name that stay visible, because many names begin alike. */
const shownTailLength = 8

const directions = new Map([
  ['ArrowLeft', { x: -1, y: 0 }],
  ['ArrowRight', { x: 1, y: 0 }],
  ['ArrowUp', { x: 0, y: -1 }],
  ['ArrowDown', { x: 0, y: 1 }],
])

const iconPaths = {
  globe:
    'M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 1 0 0-13c-3.8 3.5-3.8 9.5 0 13c3.8-3.5 3.8-9.5 0-13M1.5 8h13',
  lock: 'M3.5 7.5h9v6h-9zM5.5 7.5V5a2.5 2.5 0 0 1 5 0v2.5',
}

/** A small picture that only repeats a text. */
export const MapIcon = ({ name }: { name: keyof typeof iconPaths }): JSX.Element => (
  <svg class="map-icon" viewBox="0 0 16 16" aria-hidden="true">
    <path d={iconPaths[name]} />
  </svg>
)

interface DiagramProps {
  readonly diagram: MapDiagram
  readonly figures: MapFigures
  readonly availableWidth: number
  readonly selected: WorkloadVertex | undefined
}

/** Draws a diagram. The arrows of the vertex under the pointer or with the focus stand out. */
export function Diagram({ diagram, figures, availableWidth, selected }: DiagramProps): JSX.Element {
  const shape = shapeOf(diagram)
  const layout = useMemo(() => layOut(shape), [JSON.stringify(shape)])
  const [pointedId, setPointedId] = useState('')
  const { width, height } = layout
  const zoom = Math.max(minScale, Math.min(1, availableWidth / width))
  const vertices = new Map(diagram.vertices.map((it) => [it.id, it]))
  const activeId = vertices.has(pointedId) ? pointedId : undefined

  // On a phone, a diagram opens at its worst services, or else at its first ones.
  const scroller = useRef<HTMLDivElement>(null)
  useLayoutEffect(() => {
    const workloads = selected
      ? [selected]
      : diagram.vertices.filter((it) => it.kind === 'workload')
    const rightOf = ({ id }: MapVertex): number[] => {
      const rect = layout.vertices.get(id)
      return rect ? [rect.left + rect.width] : []
    }
    const problems = figures.problemsOf(workloads)
    const worst = problems.filter(({ health }) => health.tone === problems[0]?.health.tone)
    const right =
      worst.length > 0
        ? Math.max(...worst.flatMap(({ vertex }) => rightOf(vertex)))
        : Math.min(...workloads.flatMap(rightOf))
    scroller.current?.scrollTo({ left: right * zoom + scrollMargin - availableWidth })
  }, [availableWidth])

  const renderArrow = (arrow: MapArrow) => {
    const drawn = layout.arrows.get(arrowIdOf(arrow))
    const entry = vertices.get(arrow.from === outside.id ? arrow.to : arrow.from)
    const traffic =
      entry && arrow.calls.length === 0 && !arrow.isLogin ? figures.of(entry) : undefined
    const isActive = arrow.from === activeId || arrow.to === activeId
    return (
      drawn && (
        <Arrow
          key={arrowIdOf(arrow)}
          {...{ arrow, drawn, traffic, isActive }}
          subjectId={activeId ?? selected?.id}
        />
      )
    )
  }

  const moveFocus = (event: KeyboardEvent, id: string): void => {
    const direction = directions.get(event.key)
    if (direction === undefined || event.altKey || event.metaKey) return
    const next = nearestVertex(layout, id, direction)
    if (next === undefined) return
    event.preventDefault()
    const links = (event.target as HTMLElement).parentElement?.querySelectorAll('a')
    links?.[diagram.vertices.findIndex((it) => it.id === next)]?.focus()
  }

  const renderVertex = (vertex: MapVertex) => {
    const { id, kind, title } = vertex
    const own = figures.of(vertex)
    const lines = [...describeVertex(vertex, own), ...describeArrows(id, diagram.arrows, vertices)]
    return (
      <a
        key={id}
        class={`vertex ${kind} ${own.health?.tone ?? 'idle'}`}
        style={inPixels(layout.vertices.get(id))}
        href={hrefOf(vertex, selected?.name)}
        title={lines.join('\n')}
        aria-label={lines.join(', ')}
        aria-current={id === selected?.id ? 'true' : undefined}
        tabIndex={id === (activeId ?? diagram.vertices[0]?.id) ? 0 : -1}
        onKeyDown={(event) => moveFocus(event, id)}
        onFocus={() => setPointedId(id)}
        onBlur={() => setPointedId('')}
        onPointerEnter={() => setPointedId(id)}
        onPointerLeave={() => setPointedId('')}
      >
        {kind === 'outside' && <MapIcon name="globe" />}
        <b>
          <Elided text={title} tailLength={shownTailLength} />
        </b>{' '}
        <span class="note">
          {kind === 'entry' && vertex.isGuarded && <MapIcon name="lock" />}
          {own.text}
        </span>
      </a>
    )
  }

  const arrows = diagram.arrows.toSorted((a, b) => layerOf(a) - layerOf(b))
  return (
    <div ref={scroller} class="diagram" role="group" aria-label={diagram.title}>
      <div
        class={activeId ? 'drawing has-active' : 'drawing'}
        style={{ ...inPixels({ width, height }), zoom }}
      >
        {[...layout.stacks].map(([stack, rect]) => (
          <div key={stack} class="stack-frame" style={inPixels(rect)}>
            {stack}
          </div>
        ))}
        <svg width={width} height={height} aria-hidden="true">
          {arrows.map(renderArrow)}
        </svg>
        {diagram.vertices.map(renderVertex)}
      </div>
      {diagram.omittedCalls > 0 && (
        <p class="note">
          Not drawn: {countOf(diagram.omittedCalls, 'call')}. Select a service to see all of its
          calls.
        </p>
      )}
    </div>
  )
}

/** Returns the order of drawing: calls, then the traffic of clients, and refusals on top. */
const layerOf = (arrow: MapArrow): number =>
  hasRefusal(arrow) ? 2 : Number(arrow.calls.length === 0)

const inPixels = (lengths: Readonly<Record<string, number>> = {}): Record<string, string> =>
  Object.fromEntries(Object.entries(lengths).map(([name, length]) => [name, `${length}px`]))

function Arrow(props: {
  arrow: MapArrow
  drawn: ArrowPath
  traffic: VertexFigures | undefined
  isActive: boolean
  /** The vertex whose calls show their ports, each at the other end. */
  subjectId: string | undefined
}): JSX.Element {
  const { arrow, drawn, traffic, subjectId } = props
  const { activity = 0, health } = traffic ?? {}
  const isRefused = hasRefusal(arrow)
  const tone = isRefused ? 'bad refused' : (health?.tone ?? (activity > 0 ? 'busy' : 'quiet'))
  const hasPorts = arrow.from === subjectId || arrow.to === subjectId
  const purpose = arrow.isLogin ? 'login' : hasPorts && portsOf(arrow.calls)
  const label = isRefused ? 'refused' : purpose
  const otherEnd = arrow.from === subjectId ? 'end' : 'start'
  const { x, y } = drawn.places[isRefused || arrow.isLogin ? 'middle' : otherEnd]
  return (
    <g class={`arrow ${tone} ${props.isActive ? 'active' : ''}`}>
      <path d={drawn.path} stroke-width={arrowWidthOf(activity)} />
      <path class="tip" d={drawn.tip} />
      {label && (
        <g transform={`translate(${x} ${y})`}>
          {isRefused && <rect x="-26" y="-9" width="52" height="18" rx="9" />}
          <text y="4">{label}</text>
        </g>
      )}
    </g>
  )
}

function portsOf(calls: MapArrow['calls']): string {
  const ports = new Set(
    calls.map(({ Port, Protocol }) => (Protocol === 'tcp' ? Port : `${Port}/udp`)),
  )
  return ports.size > maxNamedPorts ? countOf(ports.size, 'port') : [...ports].join(', ')
}

/** Returns where a vertex leads. The first click selects a workload, and the second opens its page. */
export function hrefOf(vertex: MapVertex, selected?: string): string {
  if (vertex.kind === 'outside') return routeSearchHref('')
  if (vertex.kind === 'entry') {
    return vertex.router ? routeHref(vertex.router.Name, vertex.router.Protocol) : '#/ingress'
  }
  const { name, service } = vertex.kind === 'reference' ? vertex.workload : vertex
  if (name !== selected) return mapHref(name)
  return service === undefined ? routeSearchHref(name) : serviceHref(name)
}

/** Returns the name of a vertex with the prefix of its stack. */
export const fullNameOf = (vertex: MapVertex): string =>
  vertex.kind === 'workload' ? vertex.name : vertex.title

function describeVertex(vertex: MapVertex, { text, health }: VertexFigures): string[] {
  const ways = vertex.kind === 'entry' ? vertex.ways : []
  const addresses = ways.map(({ Address, Guards }) =>
    Guards.length === 0 ? Address : `${Address} (${Guards.join(', ')})`,
  )
  return [...new Set([fullNameOf(vertex), text, health?.text ?? '', ...addresses])].filter(Boolean)
}

/** Puts the arrows that leave a vertex into words. */
function describeArrows(
  id: string,
  arrows: readonly MapArrow[],
  vertices: ReadonlyMap<string, MapVertex>,
): string[] {
  return arrows.flatMap(({ from, to, calls, isLogin }) => {
    const target = vertices.get(to)
    if (from !== id || from === outside.id || target === undefined) return []
    if (isLogin) return `asks ${fullNameOf(target)} for a login`
    if (calls.length === 0) return `leads to ${fullNameOf(target)}`
    const callee = calls.every(({ To }) => To === calls[0]?.To) ? calls[0]?.To : target.title
    const byVerb = Map.groupBy(calls, ({ WasRefused }) => (WasRefused ? 'refused by' : 'calls'))
    return [...byVerb].map(([verb, same]) => `${verb} ${callee} on ${portsOf(same)}`)
  })
}
