// A card for each node, with a tile for each of its tasks.
import { computed } from '@preact/signals'
import { Component, type JSX } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import type { NodeSummary, TaskSummary } from '#model/cluster/watch.ts'
import { countOf, formatNumber, formatPercent, formatSize } from '../logic/format.ts'
import { healthOfNode, healthOfTask } from '../logic/health.ts'
import { nodeHref, serviceHref } from '../logic/location.ts'
import { MoveTracker, placeTiles, unscheduled } from '../logic/tiles.ts'
import {
  colors,
  nodes,
  nodesById,
  services,
  servicesById,
  stats,
  tasksByServiceId,
} from '../store.ts'
import { Bar, Elided, Health, Status } from './elements.tsx'

/**
 * Most tasks on one node for which tiles show names. If a node has more tasks, all tiles are
 * squares without a name.
 */
const maxNamedTiles = 24
const maxAnimatedTiles = 100
/**
 * Number of tiles in one container element. The browser lays out and paints only the groups that
 * changed. Each number of columns in the stylesheet divides this number, so the groups have full
 * rows.
 */
const tilesPerGroup = 120

const tiles = computed(() =>
  placeTiles(
    services.value,
    tasksByServiceId.value,
    (id) => (nodesById.value.get(id)?.State ?? 'down') !== 'down',
  ),
)

/**
 * The ids of the tasks that replace a failed task and have not recovered. They are joined by
 * commas, so that equal lists compare equal.
 */
const failingTasks = computed(() =>
  services.value.flatMap(({ FailingTasks = [] }) => FailingTasks).join(),
)

/** A card for each node, and a card for the tasks that wait for a node. */
export function NodeGrid(): JSX.Element {
  const placed = tiles.value
  const [tracker] = useState(() => new MoveTracker())
  useLayoutEffect(() => animateMoves(tracker.update(placed)), [placed])
  const isDense = [...placed].some(
    ([id, { length }]) => id !== unscheduled && length > maxNamedTiles,
  )
  const waiting = placed.get(unscheduled) ?? []
  return (
    <div class="nodes">
      {nodes.value.map((node) => (
        <NodeCard key={node.ID} node={node} tasks={placed.get(node.ID) ?? []} isDense={isDense} />
      ))}
      {waiting.length > 0 && (
        <section class="card node unscheduled" id={`node-${unscheduled}`}>
          <div class="node-title">
            <h2>Waiting for a node</h2>
            <Status tone="warn">{countOf(waiting.length, 'task')}</Status>
          </div>
          <p class="note">Open a task to see why.</p>
          <Tiles tasks={waiting} isDense={isDense || waiting.length > maxNamedTiles} />
        </section>
      )}
    </div>
  )
}

/** Slides tiles from the card of their former node. All positions are read before any is changed. */
function animateMoves(moves: readonly { taskId: string; from: string }[]): void {
  if (matchMedia('(prefers-reduced-motion: reduce)').matches) return
  const slides = moves.slice(0, maxAnimatedTiles).flatMap(({ taskId, from }) => {
    const tile = document.getElementById(`task-${taskId}`)
    const origin = document.getElementById(`node-${from}`)?.getBoundingClientRect()
    if (tile === null || origin === undefined) return []
    const { x, y } = tile.getBoundingClientRect()
    return [{ tile, translate: `${origin.x + 16 - x}px ${origin.bottom - 48 - y}px` }]
  })
  for (const { tile, translate } of slides) {
    tile.animate({ translate: [translate, '0 0'] }, { duration: 700, easing: 'ease-in-out' })
  }
}

function NodeCard(props: { node: NodeSummary; tasks: readonly TaskSummary[]; isDense: boolean }) {
  const { node, tasks } = props
  const health = healthOfNode(node)
  const problems = [node.Message ?? [], node.Problems].flat()
  const versions = `meshd ${node.Version ?? 'unknown'}, ${node.Runtime} ${node.EngineVersion}`
  return (
    <section class={node.State === 'down' ? 'card node down' : 'card node'} id={`node-${node.ID}`}>
      <div class="node-title">
        <h2 title={versions}>
          <a href={nodeHref(node.ID)}>{node.Name}</a>
        </h2>
        <Health of={health} />
      </div>
      <p class="note node-facts">
        <span class={node.Role === 'manager' ? 'badge accent' : 'badge'}>
          {node.ManagerStatus === 'leader' ? 'leader' : node.Role}
        </span>
        <span>{node.Addr}</span>
        <span>{countOf(tasks.length, 'task')}</span>
      </p>
      {node.Paths !== undefined && <p class="note">Paths: {node.Paths}</p>}
      <Resources node={node} tasks={tasks} />
      <Tiles tasks={tasks} isDense={props.isDense} />
      {problems.map((problem) => (
        <p class={`notice ${node.State === 'down' ? 'bad' : 'warn'}`}>{problem}</p>
      ))}
    </section>
  )
}

function Resources({ node, tasks }: { node: NodeSummary; tasks: readonly TaskSummary[] }) {
  const measured = stats.value?.Nodes.find(({ NodeID }) => NodeID === node.ID)
  const cpus = measured?.Capacity?.Cpus ?? node.NanoCPUs / 1e9
  const memory = measured?.Capacity?.MemoryBytes ?? node.MemoryBytes
  const { Cpus: usedCpus = null, MemoryBytes: usedMemory = null } = measured?.Usage ?? {}
  const cpuShare = usedCpus === null ? null : Math.min(usedCpus / cpus, 1)
  const reservedCpus = tasks.reduce((sum, { NanoCPUs = 0 }) => sum + NanoCPUs / 1e9, 0)
  const reservedMemory = tasks.reduce((sum, { MemoryBytes = 0 }) => sum + MemoryBytes, 0)
  return (
    <div class="resources">
      <span>CPU</span>
      <Bar share={cpuShare ?? 0} />
      <span>
        {formatPercent(cpuShare)} of {formatNumber(cpus)}
      </span>
      <span>Memory</span>
      <Bar share={(usedMemory ?? 0) / memory} />
      <span>
        {formatPercent(usedMemory === null ? null : usedMemory / memory)} of {formatSize(memory)}
      </span>
      {reservedCpus + reservedMemory > 0 && (
        <span class="reserved">
          Reserved: {formatNumber(reservedCpus)} CPU, {formatSize(reservedMemory)}
        </span>
      )}
    </div>
  )
}

/**
 * The tiles of one card, a tile for each task. Together they are one tab stop, and the arrow keys
 * move between them.
 */
function Tiles({ tasks, isDense }: { tasks: readonly TaskSummary[]; isDense: boolean }) {
  if (tasks.length === 0) return <p class="tiles note">No tasks</p>

  const serviceOf = servicesById.value
  const nodeOf = nodesById.value
  const colorOf = colors.value
  const failing = new Set(failingTasks.value.split(','))
  const tileOf = (task: TaskSummary): JSX.Element | null => {
    const service = serviceOf.get(task.ServiceID)
    if (service === undefined) return null
    const { tone, text } = failing.has(task.ID)
      ? { tone: 'bad', text: 'failing' }
      : healthOfTask(task, nodeOf.get(task.NodeID ?? ''))
    return (
      <Tile
        key={task.ID}
        id={task.ID}
        service={service.Name}
        name={isDense ? '' : service.Name}
        slot={task.Slot === undefined ? '' : `.${task.Slot}`}
        state={text}
        class={`tile ${colorOf.get(service.ID)} is-${tone}`}
        isTabStop={task === tasks[0]}
      />
    )
  }

  const groups = Array.from({ length: Math.ceil(tasks.length / tilesPerGroup) }, (_, at) =>
    tasks.slice(at * tilesPerGroup, (at + 1) * tilesPerGroup),
  )
  return (
    <div class={isDense ? 'tiles dense' : 'tiles'} onKeyDown={moveFocus}>
      {groups.map((group) => (
        <div>{group.map(tileOf)}</div>
      ))}
    </div>
  )
}

/** The characters that a tile shows of a long name's end, where the services of a stack and their slots differ. */
const shownTailLength = 10

type TileProps = Record<'id' | 'service' | 'name' | 'slot' | 'state' | 'class', string> & {
  readonly isTabStop: boolean
}

/**
 * The tile of one task, which links to its service. It is a class component, so that the thousands
 * of tiles that an event does not change are not rendered again.
 */
class Tile extends Component<TileProps> {
  override shouldComponentUpdate(next: TileProps): boolean {
    return (Object.keys(next) as (keyof TileProps)[]).some((key) => next[key] !== this.props[key])
  }

  render({ id, service, name, slot, state, isTabStop }: TileProps): JSX.Element {
    const description = `${service}${slot}: ${state}`
    return (
      <a
        id={`task-${id}`}
        class={this.props.class}
        href={serviceHref(service)}
        title={description}
        aria-label={description}
        tabIndex={isTabStop ? 0 : -1}
      >
        {name !== '' && <Elided text={name + slot} tailLength={shownTailLength} />}
      </a>
    )
  }
}

function moveFocus(event: KeyboardEvent): void {
  const all = [...(event.currentTarget as HTMLElement).querySelectorAll<HTMLElement>('.tile')]
  const at = all.indexOf(event.target as HTMLElement)
  const targets: Record<string, number> = {
    ArrowRight: at + 1,
    ArrowDown: at + 1,
    ArrowLeft: at - 1,
    ArrowUp: at - 1,
    Home: 0,
    End: all.length - 1,
  }
  const target = all[targets[event.key] ?? -1]
  if (target === undefined || event.altKey || event.metaKey) return
  event.preventDefault()
  target.focus()
}
