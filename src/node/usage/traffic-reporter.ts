import * as z from 'zod'
import type { Clock } from '#mesh/base/clock.ts'
import { blockContains, ipv4ToNumber, parseIpv4Blocks } from '#mesh/base/ipv4.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { taskRecordOf, type ClusterView } from '#model/observed.ts'
import { servingById } from '#model/service.ts'
import { tasksOfNode } from '#model/task.ts'
import type { TaskLoad, TrafficReport } from '#model/traffic/figures.ts'
import { trafficStateOf, withdrawnTaskOf } from '#model/traffic/state.ts'
import { runCommand } from '../network/host-command.ts'
import { readVipUse } from '../network/sleeping-vips.ts'
import { attachmentsOf } from '../network/tasks/task-drain.ts'
import { readTaskSockets } from '../network/tasks/task-sockets.ts'
import {
  figureSchema as amount,
  serviceLoadsSchema,
  versionCountsSchema,
} from '#wire/ingress-counts.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import type { TrafficMeter } from './traffic-meter.ts'
import type { UsageSampler } from './usage-sampler.ts'

const id = z.string().max(64)

/** Validates `TrafficReport`. */
export const trafficReportSchema: z.ZodType<TrafficReport> = z.object({
  epoch: id,
  isComplete: z.boolean(),
  versions: versionCountsSchema,
  loads: serviceLoadsSchema,
  tasks: z.array(
    z.object({
      id,
      overlayConnections: amount.nullable(),
      ingressConnections: amount,
      sessions: amount,
      cpus: amount.nullable(),
    }),
  ),
  virtualIps: z.array(z.object({ id, idleMs: amount })),
})

/**
 * How long a count of a task's sockets is reused while its service is far from sleep. Counting is
 * costly, because the kernel walks all its sockets for each task.
 */
const maxSocketAgeMs = 10_000

/** The most tasks whose sockets one call of `overlayConnections` counts. */
const maxCountedTasks = 64

type SocketCounts = Map<string, { readonly open: number | null; readonly atMs: number }>

interface TrafficReporterDeps {
  readonly node: Pick<MeshNode, 'self'>
  readonly view: () => ClusterView
  /** Returns the table of this node's ingress, or null until it has one. */
  readonly networks: () => NetworkTable | null
  readonly meter: TrafficMeter
  readonly sampler: UsageSampler
  readonly clock: Clock
}

/** Builds this node's figures for the leader. Apart from the ingress's counters, it reads them on demand. */
export class TrafficReporter {
  /** The id of the local task that each open task session reaches, by the session's socket. */
  readonly sessionTasks = new Map<object, string>()
  readonly #deps: TrafficReporterDeps
  /** The counts of open overlay connections in the last report, by task id. */
  #lastCounts: SocketCounts = new Map()
  /** The counts of the last call of `overlayConnections`, by task id. */
  #shownCounts: SocketCounts = new Map()

  constructor(deps: TrafficReporterDeps) {
    this.#deps = deps
  }

  /**
   * Returns this node's traffic totals, with the load of its tasks and the idle time of virtual
   * IPs.
   *
   * @param isFresh - A service is about to sleep, so nothing may be older than this request.
   */
  async report(isFresh: boolean): Promise<TrafficReport> {
    const networks = this.#deps.networks()
    const [tasks, virtualIps] = await Promise.all([
      this.#readTasks(networks, isFresh),
      isFresh ? readVirtualIps(networks) : [],
    ])
    return { ...this.#deps.meter.report(), tasks, virtualIps }
  }

  /**
   * Returns the open connections from other containers to each running task on an overlay network.
   * It renews the oldest counts first, so a node with many tasks needs several calls for all.
   */
  async overlayConnections(): Promise<(readonly [task: string, open: number])[]> {
    const { node, view, clock, networks } = this.#deps
    const { catalog, observed } = view()
    const tasks = tasksOfNode(catalog, node.self).flatMap((task) => {
      const record = taskRecordOf(observed, task)
      if (record?.state !== 'running' || !task.body.Addresses?.length) return []
      const last = this.#shownCounts.get(task.id) ?? { open: null, atMs: -maxSocketAgeMs }
      return { id: task.id, pid: record.pid, last }
    })

    const atMs = clock.monotonicMs()
    const counts: SocketCounts = new Map(tasks.map(({ id, last }) => [id, last]))
    const due = tasks
      .filter(({ last }) => atMs - last.atMs >= maxSocketAgeMs)
      .sort((a, b) => a.last.atMs - b.last.atMs)
      .slice(0, maxCountedTasks)
    await Promise.all(
      due.map(async ({ id, pid }) => {
        counts.set(id, { open: await countOverlayClients(networks(), id, pid), atMs })
      }),
    )
    this.#shownCounts = counts
    return [...counts].flatMap(([id, { open }]) => (open === null ? [] : [[id, open] as const]))
  }

  async #readTasks(networks: NetworkTable | null, isFresh: boolean): Promise<TaskLoad[]> {
    const { node, view, clock, meter, sampler } = this.#deps
    const { catalog, observed } = view()
    const wanted = tasksOfNode(catalog, node.self).flatMap((task) => {
      const { sleep, scale } = servingById(catalog, task.serviceId)?.mesh.traffic ?? {}
      const isMoving = withdrawnTaskOf(trafficStateOf(catalog, task.serviceId)) === task.id
      const record = taskRecordOf(observed, task)
      if (record?.state !== 'running' || !(sleep || scale || isMoving)) return []
      const isUrgent = isMoving || scale?.targets.connections !== undefined || (sleep && isFresh)
      const usualMaxAgeMs = sleep ? maxSocketAgeMs : null
      const maxAgeMs = isUrgent ? 0 : usualMaxAgeMs
      return { id: task.id, pid: record.pid, maxAgeMs, needsCpu: scale?.targets.cpu !== undefined }
    })

    const atMs = clock.monotonicMs()
    const counts: SocketCounts = new Map()
    const countSockets = async ({ id, pid, maxAgeMs }: (typeof wanted)[number]): Promise<void> => {
      if (maxAgeMs === null) return
      const last = this.#lastCounts.get(id)
      const isRecent = last !== undefined && atMs - last.atMs < maxAgeMs
      counts.set(id, isRecent ? last : { open: await countOverlayClients(networks, id, pid), atMs })
    }
    const [usage] = await Promise.all([
      wanted.some(({ needsCpu }) => needsCpu) ? sampler.read() : null,
      Promise.all(wanted.map(countSockets)),
    ])
    this.#lastCounts = counts

    return wanted.map(({ id }) => ({
      id,
      overlayConnections: counts.get(id)?.open ?? null,
      ingressConnections: meter.openConnectionsTo(id),
      sessions: [...this.sessionTasks.values()].filter((task) => task === id).length,
      cpus: usage?.tasks.get(id)?.Cpus ?? null,
    }))
  }
}

/** Counts a task's connections from other containers. The ingress, which dials from a gateway, is left out. */
async function countOverlayClients(
  networks: NetworkTable | null,
  task: string,
  pid: number,
): Promise<number | null> {
  if (networks === null) return null
  const attachments = attachmentsOf(networks, task)
  if (attachments[0] === undefined) return 0
  const sockets = await readTaskSockets(pid, attachments[0].address)
  const own = new Set(attachments.flatMap(({ address, network }) => [address, network.gateway]))
  const subnets = parseIpv4Blocks(attachments.map(({ network }) => network.subnet))
  const isContainer = (client: string): boolean =>
    !own.has(client) && subnets.some((subnet) => blockContains(subnet, ipv4ToNumber(client) ?? 0))
  return (
    sockets &&
    sockets.connections.filter(({ client, isOpen }) => isOpen && isContainer(client)).length
  )
}

/** Reads how long the virtual IPs of services that may sleep have been idle. If nft fails, all count as just used. */
async function readVirtualIps(table: NetworkTable | null): Promise<TrafficReport['virtualIps']> {
  const services = (table?.networks ?? [])
    .flatMap((network) => network.services)
    .filter(({ vip, sleepsAfterMs }) => vip !== undefined && sleepsAfterMs !== undefined)
  if (services.length === 0) return []
  const used = await readVipUse(runCommand)
  return services.flatMap(({ id, vip = '' }) => {
    const idleMs = used === null ? 0 : used.get(vip)
    return idleMs === undefined ? [] : { id, idleMs }
  })
}
