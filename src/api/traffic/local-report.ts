// This node's figures for the leader. Apart from the ingress's counters, they are read on demand.
import * as z from 'zod'
import { blockContains, ipv4ToNumber, parseIpv4Blocks } from '#mesh/base/ipv4.ts'
import { taskRecordOf } from '#model/observed.ts'
import { serviceById } from '#model/service.ts'
import { tasksOfNode } from '#model/task.ts'
import type { TaskLoad, TrafficReport } from '#model/traffic/figures.ts'
import { trafficStateOf, withdrawnTaskOf } from '#model/traffic/state.ts'
import { runCommand } from '#node/network/host-command.ts'
import { readVipUse } from '#node/network/sleeping-vips.ts'
import { attachmentsOf } from '#node/network/tasks/task-drain.ts'
import { readTaskSockets } from '#node/network/tasks/task-sockets.ts'
import { serviceLoadsSchema, versionCountsSchema } from '#wire/ingress-counts.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import type { ApiContext } from '../server/api-context.ts'
import { readUsage } from '../stats/stats.ts'

const amount = z.number().min(0)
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

/** The kernel walks all its sockets for each task, so a service that is far from sleep is read less often. */
const maxSocketAgeMs = 10_000

type SocketCounts = Map<string, { readonly open: number | null; readonly atMs: number }>

/** By task id: the counts of the last report. */
const lastCounts = new WeakMap<ApiContext, SocketCounts>()

/** @param isFresh - A service is about to sleep, so nothing may be older than this request. */
export async function localTrafficReport(
  context: ApiContext,
  isFresh: boolean,
): Promise<TrafficReport> {
  const networks = context.deps.diagnostics.networks()
  const [tasks, virtualIps] = await Promise.all([
    readTasks(context, networks, isFresh),
    isFresh ? readVirtualIps(networks) : [],
  ])
  return { ...context.deps.meter.report(), tasks, virtualIps }
}

async function readTasks(
  context: ApiContext,
  networks: NetworkTable | null,
  isFresh: boolean,
): Promise<TaskLoad[]> {
  const { node, clock, meter } = context.deps
  const { catalog, observed } = context.localView()
  const wanted = tasksOfNode(catalog, node.self).flatMap((task) => {
    const { sleep, scale } = serviceById(catalog, task.serviceId)?.mesh.traffic ?? {}
    const isMoving = withdrawnTaskOf(trafficStateOf(catalog, task.serviceId)) === task.id
    const record = taskRecordOf(observed, task)
    if (record?.state !== 'running' || !(sleep || scale || isMoving)) return []
    const isUrgent = isMoving || scale?.targets.connections !== undefined || (sleep && isFresh)
    const maxAgeMs = isUrgent ? 0 : sleep ? maxSocketAgeMs : null
    return { id: task.id, pid: record.pid, maxAgeMs, needsCpu: scale?.targets.cpu !== undefined }
  })
  const atMs = clock.monotonicMs()
  const before = lastCounts.get(context)
  const counts = new Map() as SocketCounts
  const countSockets = async ({ id, pid, maxAgeMs }: (typeof wanted)[number]): Promise<void> => {
    if (maxAgeMs === null) return
    const last = before?.get(id)
    const isRecent = last !== undefined && atMs - last.atMs < maxAgeMs
    counts.set(id, isRecent ? last : { open: await countOverlayClients(networks, id, pid), atMs })
  }
  const [usage] = await Promise.all([
    wanted.some(({ needsCpu }) => needsCpu) ? readUsage(context) : null,
    Promise.all(wanted.map(countSockets)),
  ])
  lastCounts.set(context, counts)
  return wanted.map(({ id }) => ({
    id,
    overlayConnections: counts.get(id)?.open ?? null,
    ingressConnections: meter.openConnectionsTo(id),
    sessions: [...context.sessionTasks.values()].filter((task) => task === id).length,
    cpus: usage?.tasks.get(id)?.Cpus ?? null,
  }))
}

/** Leaves out the ingress, which dials from a gateway, and the task's own health check. */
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

/** If nft fails, every virtual IP counts as just used. */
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
